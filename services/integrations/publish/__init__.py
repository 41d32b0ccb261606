"""Telling others: hooks, webhooks, and the masters in key-value stores.

``hook_context``, ``shell_text``, ``masters`` and ``webhook_messages`` are pure. When something is told is
decided elsewhere. Nothing here connects to a MySQL server or to the store.
"""
