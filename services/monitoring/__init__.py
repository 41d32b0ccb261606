"""The live topology of one node, in memory, and its synchronisation with the store.

`inventory` merges the reports of probes and derives clusters and analysis from them; `store_sync` reads the
store at start and regularly, and writes what must survive. Knows nothing of actors, and does not connect to
the servers that it describes.
"""
