"""Lists the privileges that orchestray's account needs, and finds the missing ones. Performs no I/O.

A missing privilege should be reported before an emergency requires it. ``SHOW GRANTS`` for the current
account lists the session's privileges, including those of active roles (tested on MySQL 9.7 and MariaDB
10.11).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from services.model.abilities import Ability, Feature
from services.model.versions import Version
from services.mysql.literals import quoted_text

SHOW_GRANTS = "SHOW GRANTS"
PASSWORD_PLACEHOLDER = "<PASSWORD>"  # noqa: S105
_INSTALL_CLONE = (
    "SET @install = IF(EXISTS(SELECT * FROM information_schema.PLUGINS WHERE PLUGIN_NAME = 'clone'), 'DO 0', "
    "'INSTALL PLUGIN clone SONAME ''mysql_clone.so''')",
    "PREPARE install FROM @install",
    "EXECUTE install",
)
"""INSTALL PLUGIN alone would fail on a server whose option file loads the plugin."""


_ALWAYS: Final = (1000,)


@dataclass(frozen=True, slots=True)
class Privilege:
    """A global privilege, required from version ``since``. SUPER implies it before ``in_super_before``.

    The privileges that SUPER implies were tested on MySQL 9.7 and on MariaDB 10.5, 10.11 and 11.8.
    """

    name: str
    use: str
    in_super_before: tuple[int, ...] = ()
    since: tuple[int, ...] = ()


MYSQL_PRIVILEGES: tuple[Privilege, ...] = (
    # For monitoring:
    Privilege("PROCESS", "list other users' sessions, to find dump threads and connections to kill"),
    Privilege("REPLICATION CLIENT", "SHOW REPLICA STATUS, SHOW BINARY LOG STATUS", _ALWAYS),
    Privilege("REPLICATION SLAVE", "SHOW REPLICAS, which lists replicas and their ports"),
    # For changes:
    Privilege(
        "REPLICATION_SLAVE_ADMIN", "STOP REPLICA, START REPLICA, CHANGE REPLICATION SOURCE TO", _ALWAYS
    ),
    Privilege("RELOAD", "RESET REPLICA ALL, on the server that becomes master"),
    Privilege(
        "SYSTEM_VARIABLES_ADMIN", "SET GLOBAL read_only, rpl_semi_sync_…, replica_net_timeout", _ALWAYS
    ),
    Privilege("CONNECTION_ADMIN", "KILL other users' sessions; log in beyond max_connections", _ALWAYS),
    Privilege("SYSTEM_USER", "KILL sessions of system accounts (GRANT ALL creates one)", since=(8, 0, 16)),
)
"""The privileges required on MySQL 8.0 and later."""

MYSQL_57_PRIVILEGES: tuple[Privilege, ...] = (
    *(entry for entry in MYSQL_PRIVILEGES if entry.name in ("PROCESS", "REPLICATION SLAVE", "RELOAD")),
    Privilege("SUPER", "all changes, before MySQL 8.0 and MariaDB 10.5"),
)

MYSQL_READS = "performance_schema.*"
"""The tables on which SELECT is required, to read group members and the applier configuration."""

_SPLIT = (11,)
"""From this MariaDB version on, SUPER implies none of the privileges below."""

MARIADB_PRIVILEGES: tuple[Privilege, ...] = (
    # For monitoring:
    Privilege("PROCESS", "list other users' sessions, to find dump threads and connections to kill"),
    Privilege("BINLOG MONITOR", "SHOW MASTER STATUS", _SPLIT),
    Privilege("SLAVE MONITOR", "SHOW SLAVE STATUS", _SPLIT),
    # For monitoring and changes:
    Privilege("REPLICATION MASTER ADMIN", "SHOW SLAVE HOSTS; SET GLOBAL rpl_semi_sync_master_…"),
    # For changes:
    Privilege(
        "REPLICATION SLAVE ADMIN",
        "STOP SLAVE, START SLAVE, CHANGE MASTER TO; SET GLOBAL rpl_semi_sync_slave_…, slave_net_timeout",
        _SPLIT,
    ),
    Privilege("RELOAD", "RESET SLAVE ALL, on the server that becomes master"),
    Privilege("READ_ONLY ADMIN", "SET GLOBAL read_only", (10, 11)),
    Privilege("CONNECTION ADMIN", "KILL other users' sessions; log in beyond max_connections", _SPLIT),
)
"""The privileges required on MariaDB 10.5 and later."""
# On both flavours, session variables, GET_LOCK, IS_USED_LOCK and killing the account's own sessions need no
# privilege. tests/integration/sandbox/test_sandbox_grants.py revokes each listed one to prove it is needed.

_ALL = "ALL PRIVILEGES"
_SEE_TABLES = ("SHOW VIEW", "SELECT", "REFERENCES")
_GLOBAL = re.compile(r"^GRANT (.+) ON \*\.\* TO ", re.DOTALL)
_READS_CHANNELS = re.compile(
    r"GRANT (.+, )?(SELECT|ALL PRIVILEGES)(, .+)? ON (\*\.\*|.mysql.\.(\*|.slave_master_info.)) TO "
)
_ACCOUNT = re.compile(r""" TO ([`'"][^`'"]*[`'"]@[`'"][^`'"]*[`'"])""")
_ROLE = re.compile(r"^GRANT [`'\"]")
_REFUSAL = re.compile(r"\(at least one of\) the (.+?) privilege\(s\)")


_ON_DEMAND = (
    Privilege("BINLOG_ADMIN", "PURGE BINARY LOGS", _ALWAYS),
    Privilege("BINLOG ADMIN", "PURGE BINARY LOGS", _SPLIT),
    Privilege("EVENT", "ALTER EVENT"),
    Privilege("CLONE_ADMIN", "CLONE INSTANCE"),
    Privilege("BACKUP_ADMIN", "act as a clone donor"),
    Privilege("GROUP_REPLICATION_ADMIN", "switch the primary of a group", _ALWAYS),
)


def is_granted(name: str, grants: Iterable[Mapping[str, Any]]) -> bool:
    return not _parse_grants(_grant_texts(grants)).isdisjoint({name, _ALL})


def sees_all_tables(grants: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether the account can see every table in information_schema.TABLES."""
    has_exceptions = any(text.startswith(("REVOKE", "DENY")) for text in _grant_texts(grants))
    return not has_exceptions and any(is_granted(name, grants) for name in _SEE_TABLES)


def account_of(grants: Iterable[Mapping[str, Any]]) -> str:
    """Return the quoted name of the account that the rows of ``SHOW GRANTS`` describe, or ""."""
    return _account_in(_grant_texts(grants))


def _account_in(texts: Iterable[str]) -> str:
    return next((match[1] for text in texts if (match := _ACCOUNT.search(text))), "")


def _grant_texts(grants: Iterable[Mapping[str, Any]]) -> list[str]:
    return [str(value) for row in grants for value in row.values()]


def _parse_grants(texts: Iterable[str]) -> set[str]:
    lists = (match[1] for text in texts if (match := _GLOBAL.match(text)))
    return {name.strip().upper() for names in lists for name in names.split(",")}


@dataclass(frozen=True, slots=True)
class MissingPrivileges:
    names: str
    statement: str
    """The GRANT statement that adds the missing privileges."""
    has_roles: bool

    @property
    def description(self) -> str:
        return f"{self.names} (or a default role that grants it)" if self.has_roles else self.names

    def __str__(self) -> str:
        hint = " (or set a role that grants it as a default role)" if self.has_roles else ""
        return f"{self.names}: {self.statement}{hint}"


def missing_privileges(
    version_text: str, grants: Iterable[Mapping[str, Any]], abilities: Iterable[Ability] | None = None
) -> MissingPrivileges | None:
    """Return the privileges that the account lacks for ``abilities`` or, by default, for a recovery.

    ``grants`` holds the rows of ``SHOW GRANTS``. Returns None if nothing is missing, if there are no rows, or
    if the server is too old for recoveries. MariaDB includes the password hash in these rows, so only the
    account name is copied from them.
    """
    needed = _recovery_grants(version_text) if abilities is None else _grants_for(version_text, abilities)
    texts = _grant_texts(grants)
    account = _account_in(texts)
    if not needed or not account:
        return None
    granted = _parse_grants(texts)
    if _ALL in granted:
        return None
    numbers = Version.parse(version_text).numbers
    missing = ", ".join(
        privilege.name
        for privilege in needed
        if privilege.name not in granted and not ("SUPER" in granted and numbers < privilege.in_super_before)
    )
    if not missing:
        return None
    statement = f"GRANT {missing} ON *.* TO {account}"
    return MissingPrivileges(missing, statement, has_roles=any(map(_ROLE.match, texts)))


def missing_feature_privileges(
    version_text: str, grants: Sequence[Mapping[str, Any]]
) -> tuple[tuple[Feature, str], ...]:
    """Return each privilege that the account lacks for an optional feature. No rows mean no result."""
    granted = _parse_grants(_grant_texts(grants))
    if not granted:
        return ()
    numbers, is_mariadb = Version.parse(version_text).numbers, "mariadb" in version_text.lower()
    needed = [(Feature.EVENTS, "EVENT")]
    if is_mariadb:
        needed += [(Feature.REBUILD, "REPLICATION SLAVE"), (Feature.EVENTS, "SUPER")]
        if numbers >= (10, 5) and (numbers >= _SPLIT or "SUPER" not in granted):
            needed.append((Feature.EVENTS, "SET USER"))
    elif numbers >= (8,) and "SUPER" not in granted:
        needed.append((Feature.EVENTS, "SET_ANY_DEFINER" if numbers >= (8, 2) else "SET_USER_ID"))
    if not is_mariadb and numbers >= (8, 0, 17):
        needed += [(Feature.CLONE, "CLONE_ADMIN"), (Feature.CLONE, "BACKUP_ADMIN")]
    needed += [(Feature.REWIND, name) for name in _rewind_privileges(numbers, granted, is_mariadb=is_mariadb)]
    missing = () if _ALL in granted else tuple(need for need in needed if need[1] not in granted)
    if not is_mariadb and not any(map(_READS_CHANNELS.match, _grant_texts(grants))):
        missing += ((Feature.REJOIN, "SELECT"),)
    # A partial revoke hides tables despite SHOW VIEW, so granting it would not help.
    lacks_view = granted.isdisjoint({*_SEE_TABLES, _ALL})
    return ((Feature.REBUILD, "SHOW VIEW"), *missing) if lacks_view else missing


def _rewind_privileges(numbers: tuple[int, ...], granted: set[str], *, is_mariadb: bool) -> list[str]:
    """REFERENCES shows the columns of all tables, and none of their rows."""
    names = [] if "SELECT" in granted else ["REFERENCES"]
    if is_mariadb:
        is_implied = numbers < (10, 5) or ("SUPER" in granted and numbers < _SPLIT)
        return [*names, "REPLICATION SLAVE", *([] if is_implied else ["BINLOG REPLAY"])]
    if numbers < (8,):
        return names
    return [*names, "XA_RECOVER_ADMIN", *([] if "SUPER" in granted else ["BINLOG_ADMIN"])]


def new_server_statements(version_text: str, user: str) -> list[str]:
    """Return the SQL that lets orchestray rebuild an empty, read-only server. It bypasses the binary log.

    The copy replaces the account with the cluster's own.
    """
    is_mariadb, account = "mariadb" in version_text.lower(), f"{quoted_text(user)}@'%'"
    needed = [privilege.name for privilege in _recovery_grants(version_text)] or ["ALL PRIVILEGES"]
    optional = missing_feature_privileges(version_text, [{"": f"GRANT USAGE ON *.* TO {account}"}])
    needed += (name for feature, name in optional if feature in (Feature.REBUILD, Feature.CLONE))
    reads = () if is_mariadb else (MYSQL_READS, "mysql.slave_master_info")
    statements = [
        f"CREATE USER IF NOT EXISTS {account} ACCOUNT LOCK",
        f"ALTER USER {account} IDENTIFIED BY '{PASSWORD_PLACEHOLDER}' ACCOUNT UNLOCK",
        f"GRANT {', '.join(needed)} ON *.* TO {account}",
        *(f"GRANT SELECT ON {tables} TO {account}" for tables in reads),
    ]
    if not is_mariadb and Version.parse(version_text).numbers >= (8, 0, 17):
        statements += _INSTALL_CLONE
    if not is_mariadb:
        statements = ["SET GLOBAL super_read_only = OFF", *statements, "SET GLOBAL super_read_only = ON"]
    return ["SET SESSION sql_log_bin = 0", *statements]


def required_privilege(refusal: str) -> str:
    """Return the privilege named in an error 1227 message, or "". The result is for display only."""
    match = _REFUSAL.search(refusal)
    if match is None:
        return ""
    names = re.split(r", | or ", match[1])
    required = {privilege.name for privilege in (*MYSQL_PRIVILEGES, *MARIADB_PRIVILEGES)}
    return next((name for name in names if name in required), next(reversed(names)))


def _recovery_grants(version_text: str) -> tuple[Privilege, ...]:
    numbers = Version.parse(version_text).numbers
    if "mariadb" in version_text.lower():
        return MARIADB_PRIVILEGES if numbers >= (10, 5) else ()
    if numbers < (8,):
        return MYSQL_57_PRIVILEGES if numbers >= (5, 7) else ()
    return tuple(privilege for privilege in MYSQL_PRIVILEGES if privilege.since <= numbers)


def _grants_for(version_text: str, abilities: Iterable[Ability]) -> tuple[Privilege, ...]:
    every = (*MYSQL_57_PRIVILEGES, *MYSQL_PRIVILEGES, *MARIADB_PRIVILEGES, *_ON_DEMAND)
    known = {privilege.name: privilege for privilege in every}
    is_split = _recovery_grants(version_text) not in ((), MYSQL_57_PRIVILEGES)
    column = int("mariadb" in version_text.lower()) if is_split else 2
    return tuple(known[name] for name in sorted({ability.value[column] for ability in abilities}))
