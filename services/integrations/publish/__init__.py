"""Runs hooks, sends webhooks, and publishes the current masters to key-value stores.

``hook_context``, ``shell_text``, ``masters`` and ``webhook_messages`` do no I/O. Callers decide when to send
a notification. This package never connects to a MySQL server or to the backend store.
"""
