"""Value types for servers, clusters and GTID sets, and pure functions on them.

This package uses no connections, files, clocks, settings or logging. `instance` holds the state of a server,
`topology` derives clusters from servers, and `gtid` and `mariadb_gtid` compare executed transactions.
"""
