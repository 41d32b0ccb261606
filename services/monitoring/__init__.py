"""A node's in-memory view of the live topology, and its synchronization with the store.

`inventory` merges probe reports and derives the clusters and their analysis. `store_sync` reads the store at
startup and periodically, and writes the state that must persist. This package does not depend on the actors
and never connects to the monitored servers.
"""
