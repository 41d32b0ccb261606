"""The account with which HAProxy checks that a replica accepts logins."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.versions import Version
from services.planning.setup import costs
from services.planning.setup.model import ServerSetup, SetupStep

CHECK_USER = "haproxy"


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginRules:
    """What a server says about the check's login."""

    instance: Instance
    requires_tls: bool
    has_password_policy: bool
    delays_failed_logins: bool
    """Whether ``connection_control`` is loaded."""
    has_check_user: bool | None
    """None if orchestray's account may not list the user names."""


def uses_sha2_check(versions: Iterable[str]) -> bool:
    """Return whether all servers of a known version are MySQL 8 or newer."""
    return all(
        "mariadb" not in version.lower() and Version.parse(version).numbers >= (8,)
        for version in versions
        if version
    )


def create_check_user(*, uses_sha2: bool) -> str:
    plugin = " IDENTIFIED WITH caching_sha2_password BY ''" if uses_sha2 else ""
    return f"CREATE USER IF NOT EXISTS '{CHECK_USER}'@'%'{plugin} PASSWORD EXPIRE NEVER"


def check_account_steps(master: ServerSetup, servers: Sequence[LoginRules]) -> list[SetupStep]:
    """Return the step that creates the account, unless it exists or a server would refuse it.

    ``servers`` must be the whole cluster: a password policy on a replica would stop its SQL thread.
    """
    own = next(server for server in servers if server.instance.key == master.instance.key)
    if own.has_check_user or any(server.requires_tls or server.has_password_policy for server in servers):
        return []
    statements = [create_check_user(uses_sha2=uses_sha2_check(server.instance.version for server in servers))]
    text = "create the account for HAProxy's login check, unless the proxies have one already"
    if own.has_check_user is None:
        # A refused login does not show whether the account exists, so the step could recur forever.
        if not master.account or any(server.instance.account != master.account for server in servers):
            return []  # the GRANT would stop a replica that lacks the grantee
        statements.append(f"GRANT SELECT (User) ON mysql.user TO {master.account}")
        text += ", and let orchestray see that it exists"
    return master.sql(text, master.unlocked(statements), costs.CHECK_ACCOUNT)
