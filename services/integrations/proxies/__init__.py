"""Proxies that lead clients to the servers: ProxySQL is told who writes, HAProxy asks.

``hostgroups`` and ``haproxy`` decide, and are pure. Nothing here changes a MySQL server, and no failure here
stops a recovery.
"""
