"""Servers, clusters and GTID sets as values, and everything that follows from them alone.

Pure: no connection, file, clock, setting or log. `instance` is what is known of one server, `tree` derives
the clusters of a topology, `gtid` and `mariadb_gtid` compare what servers have executed.
"""
