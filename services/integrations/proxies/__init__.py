"""Integrates with proxies: updates the writer in ProxySQL and responds to HAProxy's agent checks.

The decision logic, in ``hostgroups`` and ``haproxy``, does no I/O. This package never changes a MySQL server,
and its failures never stop a recovery.
"""
