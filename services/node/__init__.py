"""Node-wide services: the interface used by the API, health warnings, and startup checks."""
