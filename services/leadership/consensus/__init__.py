"""The raft algorithm, free of clocks, I/O and threads. ``services.leadership.raft`` supplies those.

Start with ``core``, which documents the rules and the caller's contract. It builds on ``leader_election``,
``replication`` and ``member_state``. ``learners`` and ``voters`` decide which members vote, ``log`` holds the
entries, ``leader_state`` tracks the followers' progress, and ``messages`` defines the protocol.
"""
