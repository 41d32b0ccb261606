"""NDB's transaction rules on an InnoDB server, for want of a data node.

The session uses READ COMMITTED. A failed statement aborts its whole transaction, savepoints do not exist, and
every user lock is granted, as it is on another SQL node.
"""

import re
from contextlib import contextmanager
from dataclasses import replace

import pymysql
from sqlalchemy import Engine, event

_ABORTED = pymysql.OperationalError(1296, "Got error 4350 'Transaction already aborted' from NDBCLUSTER")


def _before(connection, _cursor, statement, parameters, *_):
    assert "SAVEPOINT" not in statement.upper(), "NDB has no savepoints"
    if connection.info.get("is_aborted"):
        raise _ABORTED
    return re.sub(r"GET_LOCK\(.*?\)", "1", statement), parameters


def _failed(context):
    connection = context.connection
    if connection is not None and isinstance(context.original_exception, pymysql.IntegrityError):
        connection.connection.driver_connection.rollback()
        connection.info["is_aborted"] = True


def _began(connection):
    connection.info["is_aborted"] = False


@contextmanager
def under_ndb_rules(backend):
    listeners = {"before_cursor_execute": _before, "handle_error": _failed, "begin": _began}
    for name, listener in listeners.items():
        event.listen(Engine, name, listener, **({"retval": True} if listener is _before else {}))
    try:
        yield replace(backend, isolation="READ COMMITTED")
    finally:
        for name, listener in listeners.items():
            event.remove(Engine, name, listener)
