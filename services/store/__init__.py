"""Persistent state: instances, cluster identities, registrations, recoveries, journals and the audit log.

The store uses SQLAlchemy Core on SQLite, MySQL or MariaDB. Start with ``store.Store``; ``errors`` lists its
exceptions. Each method is one transaction, which may be refused, for example if the cluster already has a
running recovery. This package is independent of the inventory, the actors and the decision to recover.
"""
