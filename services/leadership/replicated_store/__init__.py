"""The raft-replicated store. The leader proposes writes, every member applies them, and reads are local.

``agreed_changes`` lists the replicated operations, ``commands`` encodes them, ``store`` proposes them, and
``state_machine`` applies them. ``snapshot`` dumps and restores the full state. This package depends on the
store and on raft, but not on the inventory or the actors.
"""
