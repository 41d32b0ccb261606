"""What each change of a setup plan costs. docs/start/servers.md has the measured figures."""

from __future__ import annotations

PLUGINS = "none until they are used"
OF_VARIABLE = {
    "binlog_format": "a statement that changes many rows writes a much larger binary log",
    "gtid_strict_mode": "a replica on which an application has written stops replicating",
    "sync_binlog": "one more disk sync for each group of commits, which slows the master and can make "
    "replicas lag",
    "relay_log_info_repository": "a replica updates a system table with each transaction",
}
READ_ONLY = "applications that write to this replica get error 1290"
REVOKE = (
    "once they reconnect, they get error 1290 on a read-only server; if SUPER is revoked, they also "
    "cannot set global variables or name another definer"
)
GTID_WARNINGS = "one line in the error log for each such statement"
GTID_CONSISTENCY = (
    "transactions that update both InnoDB and MyISAM tables fail; so do, on older versions, "
    "CREATE TABLE ... SELECT and temporary tables within a transaction"
)
GTID_MODE = "sql_replica_skip_counter stops working, and dumps carry a GTID set"
GTID_POSITION = "replication pauses briefly, and the unapplied part of the relay log is fetched again"
RESTART = "the replica is down meanwhile, and then needs disk space and I/O for logging replicated writes"
MASTER_LOGS_UPDATES = (
    "once this server is a replica, it needs disk space and I/O for logging replicated writes"
)
ACKNOWLEDGING = "a failover is refused if this replica fails together with the master"
ROUND_TRIP = "each commit waits for a round trip to a replica, which lowers write throughput"
SEMI_SYNC = f"{ROUND_TRIP}; commits hang while too few replicas are connected"
LOWER_WAIT_COUNT = "a commit is on fewer replicas, because a successor would have no more to wait for"
BOOTS_READ_ONLY = "after a restart, the master takes no writes until orchestray or you make it writable"
EVENTS = "after a restart, scheduled events run only with MoveScheduledEvents, or once you start them"
CHECK_ACCOUNT = "those hosts can log in with it, without a password and without privileges"
CONNECT_ERRORS = "a host that keeps aborting its handshakes is practically never blocked"
RETRIES = "more lines in the replica's error log while its source is unreachable"
MYSQL_RETRIES = f"{RETRIES}; send the statements together, as commits may wait while the IO thread is stopped"
MARIADB_RETRIES = (
    f"{RETRIES}; it gives up after 3 days, so skip this if its option file lowers master_retry_count"
)
OF_KEY = {
    "CloseConnectionsAfterTakeover": "a takeover also ends the reports and backups on the old master",
    "RejoinByRewind": "orchestray's account can write to any table, and a rewind deletes the binary logs",
    "DurabilityPolicy": "orchestray overrides your semi-sync settings, and lets every suitable replica "
    "acknowledge",
    "OnLastReplicaLost": "when the replica is lost, commits pause for about 5 s; they are then unprotected, "
    "and there is no automatic failover, until a replica has caught up, or after a failover the old master "
    "has rejoined",
    "RecoveryPeriodBlockSeconds": "a failover blocks the next one for a minute, not for an hour",
}
REBUILD = "a returning server with errant transactions is overwritten with a copy, once they are saved"
ROOT_ACCESS = "the nodes can log in to these hosts as root"
SERVER_CERTIFICATES = (
    "a client that verifies the server needs ca.pem; MariaDB needs one restart, "
    "for which setup asks on a master"
)
NEW_CA = "every client that verifies a node or a server needs the new ca.pem"
MEMBERS = "the other nodes restart, one at a time"
ROUTES = "if the routes change, the reload closes the connections through that HAProxy within 30 s"
ROTATION = "each replica reconnects, which pauses a pair's commits for up to a second"
MASTER_RESTART = (
    "two takeovers, which cut the master's connections; an application that bypasses the proxies cannot "
    "write until the second"
)
