"""The options and filters that a replication channel keeps when it is moved or copied."""
