"""The cluster record, its transitions and the write gate. docs/concepts/cluster-record.md explains them."""
