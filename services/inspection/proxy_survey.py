"""Reads what HAProxy's checks need from a cluster, and returns the steps for ``orchestray check``."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from services.config import Settings
from services.integrations.proxies.login_check import why_check_fails
from services.model.instance import Instance
from services.planning.setup.model import ServerSetup, SetupStep
from services.planning.setup.proxy_account import check_account_steps, uses_sha2_check

__all__ = ["proxy_steps"]


async def proxy_steps(
    master: ServerSetup, servers: Sequence[Instance], settings: Settings
) -> list[SetupStep]:
    if not settings.HAProxyAgentAddress or master.variables.get("require_secure_transport") == "ON":
        return []
    uses_sha2 = uses_sha2_check(server.version for server in servers)
    with suppress(OSError):
        if await asyncio.to_thread(why_check_fails, master.instance.polled_address, uses_sha2=uses_sha2):
            return check_account_steps(master, uses_sha2=uses_sha2)
    return []
