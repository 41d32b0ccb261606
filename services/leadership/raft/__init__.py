"""Runs a raft member by providing disk, network and timers for ``services.leadership.consensus``.

``driver`` runs the main loop, and ``node`` adds the commands. ``storage`` persists the log, and ``applier``
calls the state machine. ``peers`` manages outgoing connections and ``listener`` incoming ones; ``handshake``
secures both with TLS, and ``wire`` encodes the messages. ``member_queries`` handles requests that bypass the
log. This package treats commands as opaque bytes, and does not depend on Ray.
"""
