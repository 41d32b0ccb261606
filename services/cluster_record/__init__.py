"""The transitions of the cluster record, and the write gate.

See docs/development/specification/cluster-record.md.
"""
