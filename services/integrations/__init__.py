"""Notifies external systems: hooks, webhooks, key-value stores and proxies."""
