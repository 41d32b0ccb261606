"""Raft's decisions, without clock, socket, disk or thread. ``services.leadership.raft`` runs them.

``core`` has the contract with the caller and the rules; its parts are ``leader_election``, ``replication``
and the ``member_state`` that both share. ``learners`` and ``voters`` decide which members vote. ``log`` is a
member's log, ``leader_state`` and ``progress`` are what a leader knows of its peers, ``messages`` what
members exchange.
"""
