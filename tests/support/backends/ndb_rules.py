"""Emulate NDB's transaction rules on an InnoDB server, because no NDB data node is available.

The session uses READ COMMITTED. A failed statement aborts its whole transaction, savepoints do not exist, and
every user lock is granted, as it is on another SQL node. A table with a TEXT column cannot have a foreign key
that cascades. DDL is slow, and fails while another session's DDL is running.
"""

import re
import threading
import time
from contextlib import contextmanager
from dataclasses import replace

import pymysql
from sqlalchemy import Engine, event
from sqlalchemy.exc import DBAPIError

_ABORTED = pymysql.OperationalError(1296, "Got error 4350 'Transaction already aborted' from NDBCLUSTER")
_NO_CASCADE = pymysql.IntegrityError(1215, "Cannot add foreign key constraint (NDB error 21034)")
_DEADLOCK = pymysql.OperationalError(1213, "Deadlock found when trying to get lock")
_SKIPPED = pymysql.OperationalError(1684, "Table was skipped since its definition is being modified by DDL")
_schema_change = threading.Lock()


def _change_schema(statement, seconds):
    if "ON DELETE CASCADE" in statement and "TEXT" in statement:
        raise _NO_CASCADE
    if not _schema_change.acquire(blocking=False):
        raise _DEADLOCK
    time.sleep(seconds)
    _schema_change.release()


def _before_execute(ddl_seconds, connection, _cursor, statement, parameters, *_):
    try:
        if statement.lstrip().startswith(("CREATE", "ALTER", "DROP")):
            _change_schema(statement, ddl_seconds)
        elif statement.startswith("SHOW CREATE TABLE") and _schema_change.locked():
            raise _SKIPPED
    except pymysql.MySQLError as error:
        raise DBAPIError.instance(statement, parameters, error, pymysql.Error) from error
    assert "SAVEPOINT" not in statement.upper(), "NDB has no savepoints"
    if connection.info.get("is_aborted"):
        raise _ABORTED
    return re.sub(r"GET_LOCK\(.*?\)", "1", statement), parameters


def _on_error(context):
    connection = context.connection
    if connection is not None and isinstance(context.original_exception, pymysql.IntegrityError):
        connection.connection.driver_connection.rollback()
        connection.info["is_aborted"] = True


def _on_begin(connection):
    connection.info["is_aborted"] = False


@contextmanager
def under_ndb_rules(backend, ddl_seconds=0.0):
    def before(*arguments):
        return _before_execute(ddl_seconds, *arguments)

    listeners = {"before_cursor_execute": before, "handle_error": _on_error, "begin": _on_begin}
    for name, listener in listeners.items():
        event.listen(Engine, name, listener, **({"retval": True} if listener is before else {}))
    try:
        yield replace(backend, isolation="READ COMMITTED")
    finally:
        for name, listener in listeners.items():
            event.remove(Engine, name, listener)
