"""The cluster record, its transitions and the write gate. docs/cluster-record.md explains them."""
