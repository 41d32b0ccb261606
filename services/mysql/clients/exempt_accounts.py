"""Finds the accounts that can write despite ``read_only``, which MariaDB before 12.0.1 cannot prevent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass

from services.model.exempt_account import ExemptAccount, quoted_account
from services.model.plurals import name_list
from services.mysql.connection import Row
from services.mysql.dialect import Dialect
from services.mysql.errors import StatementError

_ACCESS_BITS = {"SUPER": 1 << 15, "READ_ONLY ADMIN": 1 << 33}
"""The bits of ``mysql.global_priv``. Only that table shows the privileges of roles."""
_LOCAL_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})
_EVERYONE = "PUBLIC"
_MAX_LISTED = 10
_IDENTITY = "SELECT CURRENT_USER() AS account, @@global.hostname AS host"
_ACCOUNTS = (
    "SELECT User AS user, Host AS host, JSON_VALUE(Priv, '$.access') AS access, "
    "JSON_VALUE(Priv, '$.version_id') AS version, JSON_EXTRACT(Priv, '$.is_role') = TRUE AS is_role, "
    "JSON_EXTRACT(Priv, '$.account_locked') = TRUE AS locked FROM mysql.global_priv ORDER BY User, Host"
)
_ROLES = "SELECT User AS user, Host AS host, Role AS role FROM mysql.roles_mapping"
_GRANTS = (
    "SELECT GRANTEE AS account, PRIVILEGE_TYPE AS privilege FROM information_schema.USER_PRIVILEGES "
    "WHERE PRIVILEGE_TYPE IN ('SUPER', 'READ_ONLY ADMIN') ORDER BY PRIVILEGE_TYPE"
)
_WRITING = (
    r"(?i)\\b((insert|replace|truncate)\\b(?!\\s*[(])|"  # with a parenthesis, these are functions
    r"(update|delete|call|execute|create|alter|drop|rename|grant|revoke|optimize|analyze|repair|flush|"
    r"set\\s+(password|default\\s+role)|nextval|setval|next\\s+value)\\b)"
)
_ROUTINES = (
    "SELECT db, name, type, definer, security_type = 'DEFINER' AS uses_definer, "
    f"CONVERT(body_utf8 USING utf8mb4) REGEXP '{_WRITING}' OR FIND_IN_SET('ORACLE', sql_mode) AS may_write "
    "FROM mysql.proc WHERE db <> 'sys' AND type <> 'PACKAGE' ORDER BY db, name"
)


@dataclass(frozen=True, slots=True)
class ExemptRoutine:
    """A stored routine that may write, and that lends its definer's exemption to any caller."""

    kind: str
    schema: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind.lower()} {self.schema}.{self.name}"

    @property
    def fix(self) -> str:
        name = ".".join("`" + part.replace("`", "``") + "`" for part in (self.schema, self.name))
        if self.kind == "PACKAGE BODY":  # it has no ALTER statement
            return f"CREATE OR REPLACE PACKAGE BODY {name} SQL SECURITY INVOKER …"
        return f"ALTER {self.kind} {name} SQL SECURITY INVOKER"


@dataclass(frozen=True, slots=True)
class ExemptAccounts:
    accounts: tuple[ExemptAccount, ...] = ()
    missing_grant: str = ""
    """The GRANT that orchestray's account needs in order to list them, if they are unknown."""
    routines: tuple[ExemptRoutine, ...] = ()

    @property
    def users(self) -> frozenset[str] | None:
        """Return the user names of all of them, or None if any user may be able to write."""
        if self.missing_grant or self.routines:
            return None
        return frozenset(account.user for account in self.accounts)

    @property
    def unexpected(self) -> tuple[ExemptAccount, ...]:
        return tuple(account for account in self.accounts if not account.is_expected)

    @property
    def message(self) -> str:
        """Name the accounts that applications may use, or say that they are unknown. Otherwise return ""."""
        if self.missing_grant:
            return "the accounts that can write despite read_only are unknown"
        names = [str(account) for account in self.unexpected]
        more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
        writers = [f"{', '.join(names[:_MAX_LISTED])}{more}"] if names else []
        if self.routines:
            writers.append(f"any caller of a routine with a privileged definer ({name_list(self.routines)})")
        return f"{' and '.join(writers)} can write despite read_only" if writers else ""

    @property
    def fixes(self) -> tuple[str, ...]:
        if self.missing_grant:
            return (self.missing_grant,)
        listed = self.unexpected[:_MAX_LISTED]
        revokes = dict.fromkeys(revoke for account in listed for revoke in account.revokes)
        cost = "/* its callers then need privileges on its tables */"
        return *revokes, *(f"{routine.fix} {cost}" for routine in self.routines[:_MAX_LISTED])

    @property
    def warning(self) -> str:
        return f"{self.message}: run {'; '.join(self.fixes)}" if self.message else ""


async def read_exempt_accounts(
    dialect: Dialect, query: Callable[[str], Awaitable[list[list[Row]]]]
) -> ExemptAccounts:
    """Read the accounts with ``query``, which runs several statements. Raises the errors of a lost link."""
    if dialect.blocks_privileged_writes:
        return ExemptAccounts()
    try:  # without SELECT ON mysql.*, USER_PRIVILEGES would silently list only the own account
        (ours,), accounts, roles, grants, routines = await query(
            f"{_IDENTITY}; {_ACCOUNTS}; {_ROLES}; {_GRANTS}; {_ROUTINES}"
        )
    except StatementError:
        ((ours,),) = await query(_IDENTITY)
        user, _, host = str(ours["account"]).rpartition("@")
        return ExemptAccounts(missing_grant=f"GRANT SELECT ON mysql.* TO {quoted_account(user, host)}")
    names = dialect.privileges_ignoring_read_only
    role_privileges = {
        str(row["user"]): [name for name in names if _loaded_access(row, dialect) & _ACCESS_BITS[name]]
        for row in accounts
        if row["is_role"]
    }
    own_privileges: dict[str, list[str]] = {}
    for row in grants:
        if row["privilege"] in names:
            own_privileges.setdefault(str(row["account"]), []).append(str(row["privilege"]))
    granted_roles: dict[tuple[str, str], list[str]] = {}
    for row in roles:
        granted_roles.setdefault((str(row["user"]), str(row["host"])), []).append(str(row["role"]))
    found, definers = [], dict[tuple[str, str], bool]()
    for row in accounts:
        user, host = str(row["user"]), str(row["host"])
        holders = {quoted_account(user, host): own_privileges.get(f"'{user}'@'{host}'", [])}
        direct = [user] if row["is_role"] else granted_roles.get((user, host), [])
        for role in _with_inherited([_EVERYONE, *direct], granted_roles):
            holders[role if role == _EVERYONE else quoted_account(role)] = role_privileges.get(role, [])
        revokes = tuple(_revoke(held, holder) for holder, held in holders.items() if held)
        definers[user, host] = bool(revokes)
        if revokes and _can_log_in(row):
            is_local = host in _LOCAL_HOSTS or host == str(ours["host"]).lower()
            found.append(ExemptAccount(user, host, revokes, is_local or f"{user}@{host}" == ours["account"]))
    return ExemptAccounts(tuple(found), routines=_exempt_routines(routines, definers))


def _loaded_access(account: Row, dialect: Dialect) -> int:
    """Return the privilege bits in effect. The server extends a SUPER that an older version has stored."""
    access, separate_since = int(account["access"] or 0), 101100 if dialect.since >= (10, 11) else 100502
    is_old = int(account["version"] or 0) < separate_since and dialect.since >= (10, 5)
    return access | _ACCESS_BITS["READ_ONLY ADMIN"] if is_old and access & _ACCESS_BITS["SUPER"] else access


def _exempt_routines(
    routines: Sequence[Row], definers: dict[tuple[str, str], bool]
) -> tuple[ExemptRoutine, ...]:
    """``definers`` says for each account and role whether it is exempt."""
    users = {user for (user, _), is_exempt in definers.items() if is_exempt}

    def is_exempt(definer: str) -> bool:
        user, _, host = definer.rpartition("@") if "@" in definer else (definer, "", "")
        return definers.get((user, host), user in users)  # the server also matches hosts by pattern

    # Any expression can call such a function, which then runs as the calling routine's definer.
    may_any_write = any(
        row["type"] == "FUNCTION" and row["may_write"] and not row["uses_definer"] for row in routines
    )
    return tuple(
        ExemptRoutine(str(row["type"]), str(row["db"]), str(row["name"]))
        for row in routines
        if row["uses_definer"] and is_exempt(str(row["definer"])) and (row["may_write"] or may_any_write)
    )


def _can_log_in(account: Row) -> bool:
    return not account["is_role"] and not account["locked"]


def _with_inherited(roles: list[str], granted: dict[tuple[str, str], list[str]]) -> Iterable[str]:
    for role in roles:  # the list grows meanwhile
        roles += [inherited for inherited in granted.get((role, ""), ()) if inherited not in roles]
    return roles


def _revoke(privileges: Sequence[str], holder: str) -> str:
    return f"REVOKE {', '.join(privileges)} ON *.* FROM {holder}"
