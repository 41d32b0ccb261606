"""The HTTP API routes, one module per subject. `call`, `routing` and `descriptions` are shared helpers.

Paths use orchestrator's notation (``instance/:host/:port``). Each module has separate routers for reads and
for changes, so that write permission is checked once for a whole router.
"""
