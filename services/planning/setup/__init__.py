"""Plans the manual steps that prepare a cluster for failovers. ``orchestray check`` prints them."""
