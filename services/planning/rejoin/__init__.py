"""Plans rejoins and rebuilds, and decides whether a server's data may be deleted."""
