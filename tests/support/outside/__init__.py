"""Other systems: proxies, key-value stores, and orchestrator's interface."""
