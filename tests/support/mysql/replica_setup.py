"""Changes that a DBA makes to a server by hand, on either flavour."""

from services.mysql.dialect import dialect_for, modern_columns
from tests.support.waiting import wait_until


def dialect(server):
    return dialect_for(server.variable("version"))


def channel(server):
    return modern_columns(server.query("SHOW REPLICA STATUS")[0])


def semi_sync(server, name):
    if dialect(server).mariadb:
        name = name.replace("source", "master").replace("replica", "slave")
    return f"rpl_semi_sync_{name}"


def reconfigure(server, statement):
    server.execute("STOP REPLICA", statement, "START REPLICA")
    wait_until(lambda: channel(server)["Replica_IO_Running"] == "Yes")


def delay(server):
    reconfigure(server, dialect(server).change_options({"DELAY": "3600"}))


def stop_acknowledging(server):
    reconfigure(server, f"SET GLOBAL {semi_sync(server, 'replica_enabled')} = 0")


def replicate(topology, server, source):
    account, flavour = topology.accounts.replication, topology.flavour
    change = flavour.change_source.format(
        host=source.host, port=source.port, user=account.user, password=account.password
    )
    position = ["SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos"] if dialect(server).mariadb else []
    server.execute(*position, change, flavour.start_replica)
    wait_until(lambda: channel(server)["Replica_IO_Running"] == "Yes")


def execute_unlogged(server, statement):
    """Run a statement without binary logging, even if the server is read-only."""
    if dialect(server).mariadb or server.variable("super_read_only") == "0":
        server.execute("SET sql_log_bin = 0", statement)
    else:
        server.execute(
            "SET sql_log_bin = 0",
            "SET GLOBAL super_read_only = 0",
            statement,
            "SET GLOBAL super_read_only = 1",
        )
