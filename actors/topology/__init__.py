"""The Topology actor, which tracks all servers, detects their problems and supervises the node."""
