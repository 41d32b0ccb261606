"""The processes of a node: thin Ray actors that wrap ``services``.

    topology/    tracks all servers, detects problems, supervises the node
    leader/      takes part in leader election, runs failovers
    gateway/     serves the HTTP API
    probe.py     polls servers
    clients.py   declares every call between actors, with its timeout
    node.py      starts, adopts and stops the actors of a node

Only this package imports Ray or calls ``.remote(``. An actor's constructor must not do I/O or raise,
because an exception during a restart would kill the actor permanently.
"""
