"""The table from which ``ReplicationCredentialsQuery`` reads the replication account."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.instance import Instance

CREDENTIALS_TABLE = "meta.replication"
CREDENTIALS_QUERY = f"SELECT user, password FROM {CREDENTIALS_TABLE}"  # noqa: S608
_COLUMNS = "user VARCHAR(80) PRIMARY KEY, password VARCHAR(80)"


def table_statements(account: str) -> list[str]:
    """Return the statements that create the table, and let orchestray's ``account`` read it."""
    return [
        "CREATE DATABASE IF NOT EXISTS meta",
        f"CREATE TABLE IF NOT EXISTS {CREDENTIALS_TABLE} ({_COLUMNS})",
        *([f"GRANT SELECT ON {CREDENTIALS_TABLE} TO {account}"] if account else []),
    ]


def row_statement(servers: Iterable[Instance]) -> str:
    """Return the statement that stores the account, with a placeholder for what is unknown."""
    user = next(filter(None, (server.replication_user for server in servers)), "USER").replace("'", "''")
    return f"REPLACE INTO {CREDENTIALS_TABLE} VALUES ('{user}', 'PASSWORD')"  # noqa: S608


def credentials_fix(master: Instance, servers: Iterable[Instance]) -> str:
    statements = "; ".join((*table_statements(master.account), row_statement(servers)))
    return (
        f'set ReplicationCredentialsQuery to "{CREDENTIALS_QUERY}" and reload the node, and with the '
        f"replication account's login filled in, run on {master.key}: {statements};"
    )
