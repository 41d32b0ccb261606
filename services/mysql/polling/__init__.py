"""The queries of one poll, and how their answers become an `Instance`."""
