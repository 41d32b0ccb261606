"""The account with which HAProxy checks that a replica accepts logins."""

from __future__ import annotations

from collections.abc import Iterable

from services.model.versions import Version
from services.planning.setup import costs
from services.planning.setup.model import ServerSetup, SetupStep

__all__ = ["CHECK_USER", "check_account_steps", "create_check_user", "uses_sha2_check"]

CHECK_USER = "haproxy"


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


def check_account_steps(master: ServerSetup, *, uses_sha2: bool) -> list[SetupStep]:
    text = (
        "create the account for the checks of `orchestray template haproxy --cluster`, unless the proxies "
        "have one already"
    )
    return master.sql(text, master.unlocked([create_check_user(uses_sha2=uses_sha2)]), costs.CHECK_ACCOUNT)
