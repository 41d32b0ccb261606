"""The MySQL accounts of a sandbox. ``Flavour.grants`` lists the privileges of the orchestray account."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from dataclasses import dataclass, field

SCHEMA = "app"
"""The schema on which the application account has all privileges."""

_APPLICATION_GRANTS = ("ALL PRIVILEGES",)
_REPLICATION_GRANTS = ("REPLICATION SLAVE",)


@dataclass(frozen=True, slots=True)
class Account:
    """An account that may log in from any host. The servers listen only on the loopback interface."""

    user: str
    password: str = field(repr=False)

    @classmethod
    def named(cls, user: str) -> Account:
        """Create an account with a random password of letters, digits, ``-`` and ``_`` (safe unquoted)."""
        return cls(user, secrets.token_urlsafe(18))


@dataclass(frozen=True, slots=True)
class Accounts:
    """The accounts on a sandbox's servers, other than ``root``, which can log in only through the socket."""

    orchestray: Account
    replication: Account
    application: Account

    @classmethod
    def random(cls) -> Accounts:
        return cls(Account.named("orchestray"), Account.named("repl"), Account.named("app"))


def account_statements(
    accounts: Accounts, grants: Iterable[str], reads: Iterable[str] = (), *, table: str = ""
) -> list[str]:
    """Return the SQL that creates the accounts. orchestray's gets ``grants``, and SELECT on ``reads``.

    If ``table`` is given, it stores the replication credentials, which only orchestray's account may read.
    The statements bypass the binary log, so that they create no errant GTIDs.
    """
    return [
        "SET SESSION sql_log_bin = 0",
        *_create_user_sql(accounts.orchestray, grants, "*.*"),
        *(f"GRANT SELECT ON {tables} TO '{accounts.orchestray.user}'@'%'" for tables in reads),
        *_create_user_sql(accounts.replication, _REPLICATION_GRANTS, "*.*"),
        *_create_user_sql(accounts.application, _APPLICATION_GRANTS, f"{SCHEMA}.*"),
        *(_credentials_table_sql(accounts, table) if table else ()),
    ]


def _credentials_table_sql(accounts: Accounts, table: str) -> list[str]:
    account = accounts.replication
    return [
        f"CREATE DATABASE {table.partition('.')[0]}",
        f"CREATE TABLE {table} (user VARCHAR(80) PRIMARY KEY, password VARCHAR(80))",
        f"INSERT INTO {table} VALUES ('{account.user}', '{account.password}')",  # noqa: S608 - trusted values
        f"GRANT SELECT ON {table} TO '{accounts.orchestray.user}'@'%'",
    ]


def _create_user_sql(account: Account, privileges: Iterable[str], scope: str) -> list[str]:
    return [
        f"CREATE USER '{account.user}'@'%' IDENTIFIED BY '{account.password}'",
        f"GRANT {', '.join(privileges)} ON {scope} TO '{account.user}'@'%'",
    ]
