"""The store in a raft setup: changes are proposed by the leader and applied by all members, reads are local.

``agreed_changes`` lists the changes that go through the log, ``commands`` encodes them, ``store`` proposes
them, ``state_machine`` applies them on every member, ``snapshot`` is the whole state. Knows the store and
raft, and nothing of the inventory or of actors.
"""
