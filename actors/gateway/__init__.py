"""The gateways, which serve the HTTP API on each Ray node from state pushed by Topology and the Leader."""
