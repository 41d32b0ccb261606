"""Runs a raft member: writes to disk, sends and applies what ``services.leadership.consensus`` decides.

``driver`` keeps one member running, and ``node`` adds its commands. ``storage`` is its disk; ``applier``
calls the state machine. ``peers`` has the connections to the other members and ``listener`` those from them;
``channel`` authenticates both, and ``wire`` encodes messages. ``member_queries`` are requests outside the
log. Nothing here knows what the commands mean, nor Ray.
"""
