"""Plans how replicas move to another source, on request or after an intermediate master has failed."""
