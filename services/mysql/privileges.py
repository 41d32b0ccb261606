"""The privileges that orchestray's account needs, and those that an account lacks. Pure.

A missing privilege should be reported before the emergency in which it is needed. ``SHOW GRANTS`` for the own
account shows the privileges of the session, including those of active roles (tested on MySQL 9.7 and MariaDB
10.11).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from services.model.abilities import Ability
from services.model.versions import Version

__all__ = [
    "MARIADB_PRIVILEGES",
    "MYSQL_57_PRIVILEGES",
    "MYSQL_PRIVILEGES",
    "MYSQL_READS",
    "SHOW_GRANTS",
    "MissingPrivileges",
    "Privilege",
    "is_granted",
    "missing_privileges",
    "required_privilege",
    "sees_all_tables",
]

SHOW_GRANTS = "SHOW GRANTS"


_ALWAYS: Final = (1000,)


@dataclass(frozen=True, slots=True)
class Privilege:
    """Needed ``ON *.*`` on servers ``since`` a version. Before ``in_super_before``, SUPER includes it.

    What SUPER includes was tested on MySQL 9.7 and on MariaDB 10.5, 10.11 and 11.8.
    """

    name: str
    use: str
    in_super_before: tuple[int, ...] = ()
    since: tuple[int, ...] = ()


MYSQL_PRIVILEGES: tuple[Privilege, ...] = (
    # To see:
    Privilege("PROCESS", "other users' sessions: those that read the binary log, and those to end"),
    Privilege("REPLICATION CLIENT", "SHOW REPLICA STATUS, SHOW BINARY LOG STATUS", _ALWAYS),
    Privilege("REPLICATION SLAVE", "SHOW REPLICAS, which gives replicas with their ports"),
    # To act:
    Privilege(
        "REPLICATION_SLAVE_ADMIN", "STOP REPLICA, START REPLICA, CHANGE REPLICATION SOURCE TO", _ALWAYS
    ),
    Privilege("RELOAD", "RESET REPLICA ALL, on the server that becomes master"),
    Privilege(
        "SYSTEM_VARIABLES_ADMIN", "SET GLOBAL read_only, rpl_semi_sync_…, replica_net_timeout", _ALWAYS
    ),
    Privilege("CONNECTION_ADMIN", "KILL sessions of others; log in when max_connections is reached", _ALWAYS),
    Privilege(
        "SYSTEM_USER", "KILL sessions of accounts that have it, as GRANT ALL gives it", since=(8, 0, 16)
    ),
)
"""Of MySQL 8.0 or newer."""

MYSQL_57_PRIVILEGES: tuple[Privilege, ...] = (
    *(each for each in MYSQL_PRIVILEGES if each.name in ("PROCESS", "REPLICATION SLAVE", "RELOAD")),
    Privilege("SUPER", "all changes, before MySQL 8.0 and MariaDB 10.5"),
)

MYSQL_READS = "performance_schema.*"
"""Where SELECT is needed: the members of a group, and how appliers are configured."""

_SPLIT = (11,)
"""Since then MariaDB's SUPER includes nothing of this."""

MARIADB_PRIVILEGES: tuple[Privilege, ...] = (
    # To see:
    Privilege("PROCESS", "other users' sessions: those that read the binary log, and those to end"),
    Privilege("BINLOG MONITOR", "SHOW MASTER STATUS", _SPLIT),
    Privilege("SLAVE MONITOR", "SHOW SLAVE STATUS", _SPLIT),
    # To see and to act:
    Privilege("REPLICATION MASTER ADMIN", "SHOW SLAVE HOSTS; SET GLOBAL rpl_semi_sync_master_…"),
    # To act:
    Privilege(
        "REPLICATION SLAVE ADMIN",
        "STOP SLAVE, START SLAVE, CHANGE MASTER TO; SET GLOBAL rpl_semi_sync_slave_…, slave_net_timeout",
        _SPLIT,
    ),
    Privilege("RELOAD", "RESET SLAVE ALL, on the server that becomes master"),
    Privilege("READ_ONLY ADMIN", "SET GLOBAL read_only", (10, 11)),
    Privilege("CONNECTION ADMIN", "KILL sessions of others; log in when max_connections is reached", _SPLIT),
)
"""Of MariaDB 10.5 or newer."""
# Both: reading and setting variables of its own session, GET_LOCK, IS_USED_LOCK and KILL of its own sessions
# need no privilege. Nothing here is superfluous: tests/integration/sandbox/test_sandbox_grants.py takes each away.

_ALL = "ALL PRIVILEGES"
_GLOBAL = re.compile(r"^GRANT (.+) ON \*\.\* TO ", re.DOTALL)
_ACCOUNT = re.compile(r""" TO ([`'"][^`'"]*[`'"]@[`'"][^`'"]*[`'"])""")
_ROLE = re.compile(r"^GRANT [`'\"]")
_REFUSAL = re.compile(r"\(at least one of\) the (.+?) privilege\(s\)")


_ON_DEMAND = (
    Privilege("BINLOG_ADMIN", "PURGE BINARY LOGS", _ALWAYS),
    Privilege("BINLOG ADMIN", "PURGE BINARY LOGS", _SPLIT),
    Privilege("EVENT", "ALTER EVENT"),
    Privilege("CLONE_ADMIN", "CLONE INSTANCE"),
    Privilege("BACKUP_ADMIN", "be the donor of a clone"),
)


def is_granted(name: str, grants: Iterable[Mapping[str, Any]]) -> bool:
    return not _granted([str(value) for row in grants for value in row.values()]).isdisjoint({name, _ALL})


def sees_all_tables(grants: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether information_schema.TABLES shows the account every table."""
    has_exceptions = any(str(value).startswith("REVOKE") for row in grants for value in row.values())
    return not has_exceptions and any(
        is_granted(name, grants) for name in ("SHOW VIEW", "SELECT", "REFERENCES")
    )


def _granted(texts: Iterable[str]) -> set[str]:
    lists = (found[1] for text in texts if (found := _GLOBAL.match(text)))
    return {name.strip().upper() for names in lists for name in names.split(",")}


@dataclass(frozen=True, slots=True)
class MissingPrivileges:
    names: str
    statement: str
    """The GRANT that adds them."""
    has_roles: bool

    def __str__(self) -> str:
        hint = " (or make the role default that grants it)" if self.has_roles else ""
        return f"{self.names}: {self.statement}{hint}"


def missing_privileges(
    version_text: str, grants: Iterable[Mapping[str, Any]], abilities: Iterable[Ability] | None = None
) -> MissingPrivileges | None:
    """The missing privileges, with the statement that grants them: "RELOAD: GRANT RELOAD ON *.* TO `o`@`%`".
    Those for ``abilities``, by default for a recovery. Empty if none is missing, or if it is not known.

    ``grants`` are the rows of ``SHOW GRANTS``. Nothing is known without any, nor for a server that is too old
    for recoveries. MariaDB shows the hash of the password there, so only the account's name is taken from the
    text.
    """
    needed = _needed(version_text) if abilities is None else _needed_for(version_text, abilities)
    texts = [str(value) for row in grants for value in row.values()]
    account = next((match[1] for text in texts if (match := _ACCOUNT.search(text))), "")
    if not needed or not account:
        return None
    granted = _granted(texts)
    if _ALL in granted:
        return None
    numbers = Version.parse(version_text).numbers
    missing = ", ".join(
        each.name
        for each in needed
        if each.name not in granted and not ("SUPER" in granted and numbers < each.in_super_before)
    )
    if not missing:
        return None
    statement = f"GRANT {missing} ON *.* TO {account}"
    return MissingPrivileges(missing, statement, has_roles=any(map(_ROLE.match, texts)))


def required_privilege(refusal: str) -> str:
    """The privilege that the text of a server's error 1227 names, or "". Only for messages: decisions use the
    number.
    """
    match = _REFUSAL.search(refusal)
    if match is None:
        return ""
    names = re.split(r", | or ", match[1])
    ours = {each.name for each in (*MYSQL_PRIVILEGES, *MARIADB_PRIVILEGES)}
    return next((name for name in names if name in ours), next(reversed(names)))


def _needed(version_text: str) -> tuple[Privilege, ...]:
    numbers = Version.parse(version_text).numbers
    if "mariadb" in version_text.lower():
        return MARIADB_PRIVILEGES if numbers >= (10, 5) else ()
    if numbers < (8,):
        return MYSQL_57_PRIVILEGES if numbers >= (5, 7) else ()
    return tuple(each for each in MYSQL_PRIVILEGES if each.since <= numbers)


def _needed_for(version_text: str, abilities: Iterable[Ability]) -> tuple[Privilege, ...]:
    every = (*MYSQL_57_PRIVILEGES, *MYSQL_PRIVILEGES, *MARIADB_PRIVILEGES, *_ON_DEMAND)
    known, is_split = (
        {each.name: each for each in every},
        _needed(version_text) not in ((), MYSQL_57_PRIVILEGES),
    )
    column = int("mariadb" in version_text.lower()) if is_split else 2
    return tuple(known[name] for name in sorted({one.value[column] for one in abilities}))
