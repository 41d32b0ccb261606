"""Ways to make a real replica unhealthy."""

from __future__ import annotations

import contextlib
import threading
import time

import pymysql

from services.mysql.dialect import dialect_for, modern_columns
from tests.support.changes.dba_actions import execute
from tests.support.waiting import wait_until


def channel_of(replica):
    return modern_columns(replica.query(replica.flavour.to_dialect("SHOW REPLICA STATUS"))[0])


def threads_of(replica):
    channel = channel_of(replica)
    return channel["Replica_IO_Running"], channel["Replica_SQL_Running"]


def stop_applier(_master, replica):
    execute(replica, "STOP REPLICA SQL_THREAD")


def break_applier(master, replica, table="app.written"):
    """Stop the SQL thread with a duplicate key, and return the row's id."""
    row, variable = -time.time_ns(), "read_only" if replica.flavour.name == "mariadb" else "super_read_only"
    insert, was = f"INSERT INTO {table} (id) VALUES ({row})", replica.variable(variable)
    replica.execute(
        "SET sql_log_bin = 0", f"SET GLOBAL {variable} = 0", insert, f"SET GLOBAL {variable} = {was}"
    )
    master.execute(insert)
    wait_until(lambda: channel_of(replica)["Last_SQL_Errno"])
    return row


def tear_relay_log(master, replica, table="app.written", *, empties=False):
    """Make the SQL thread fail at a damaged transaction, or at an empty file. The IO thread keeps running."""
    stop_applier(master, replica)
    if empties:
        replica.execute("FLUSH LOCAL RELAY LOGS")
    master.execute(f"INSERT INTO {table} (id) VALUES ({-time.time_ns()})")
    end = master.query(dialect_for(master.variable("version")).binary_log_status)[0]["Position"]
    wait_until(lambda: channel_of(replica)["Read_Source_Log_Pos"] >= end)
    file = max(replica.data_directory.glob("relay.0*"))
    replica.execute("FLUSH LOCAL RELAY LOGS")
    with file.open("r+b") as log:  # before the event that names the next file
        log.seek(-120, 2)
        log.write(bytes(60))
        if empties:
            log.truncate(0)
    execute(replica, "START REPLICA SQL_THREAD")
    wait_until(lambda: channel_of(replica)["Last_SQL_Errno"])


@contextlib.contextmanager
def backup_lock(replica):
    """Hold a global read lock, and yield the id of its session."""
    with replica.root(60) as link:
        link.query("FLUSH TABLES WITH READ LOCK")
        yield link.thread_id()


def begin_stop(replica):
    """Send a STOP REPLICA that waits for a blocked SQL thread, and return the id of its session."""

    def stop():
        with contextlib.suppress(pymysql.Error):
            replica.execute(replica.flavour.to_dialect("STOP REPLICA"), timeout_seconds=120)

    wait_until(lambda: any("lock" in str(row["State"]) for row in replica.query("SHOW PROCESSLIST")))
    threading.Thread(target=stop, daemon=True).start()
    (session,) = wait_until(lambda: waiting_stops(replica))
    return session


def waiting_stops(replica):
    statements = ((row["Id"], str(row["Info"])) for row in replica.query("SHOW FULL PROCESSLIST"))
    return [session for session, text in statements if "STOP " in text or "START " in text]
