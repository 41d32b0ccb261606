"""The transitions of the cluster record, and the write gate. See docs/concepts/cluster-record.md."""
