"""The client programs of ``scripts/bench clients``, and the cluster that they use."""
