"""Tests the configured passwords and TLS on new connections, because open ones survive a change."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from heapq import nsmallest

from services.inspection.certificates import expiry_warning
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.node_fault import NodeFault
from services.model.plurals import name_list
from services.mysql.connection import Connection, Login, Row
from services.mysql.errors import MySQLError, StatementError, is_login_refused, tls_failure_advice
from services.mysql.privileges import SHOW_GRANTS, missing_feature_privileges

_INTERVAL_SECONDS = 20.0
_SERVERS_PER_ROUND = 20
_LOGIN_SECONDS = 2.0


class LoginChecks:
    """Call `run` regularly. Each call tests a few servers, starting with those tested longest ago."""

    def __init__(self) -> None:
        self._tested_at: dict[InstanceKey, float] = {}
        self._refusing: set[InstanceKey] = set()
        self._on_second: set[InstanceKey] = set()
        self._tls_failures: dict[InstanceKey, str] = {}
        self._expiries: dict[InstanceKey, float] = {}
        self._login: Login | None = None

    def warnings(self, servers: Mapping[InstanceKey, Instance]) -> Iterator[str]:
        if self._refusing:
            needed = [
                key for key in self._refusing if key in servers and _is_needed_by_failover(servers[key])
            ]
            outcome = "would fail" if needed else "could not change these replicas"
            cause = (
                f"the configured password no longer logs in to {name_list(sorted(self._refusing))}: "
                f"monitoring continues on open connections, but a failover {outcome}"
            )
            fix = "correct the password, or renew or unlock the account with ALTER USER"
            fault = NodeFault(cause, fix, kind=AdviceKind.LOGIN)
            fault.servers = frozenset(needed)
            yield fault if needed else Advice(cause, fix)
        if failures := sorted(self._tls_failures.items()):
            yield tls_failure_advice([key for key, _ in failures], failures[0][1])
        if self._expiries:
            key = min(self._expiries, key=self._expiries.__getitem__)
            yield from expiry_warning(f"the certificate of {key}", self._expiries[key])
        if self._on_second:
            yield (
                f"only the second password logs in to {name_list(sorted(self._on_second))}: finish the "
                "rotation before you remove it"
            )

    async def run(self, reachable: Mapping[InstanceKey, Instance], login: Login) -> list[InstanceKey]:
        """Return the tested servers whose last poll has outdated privileges."""
        now = time.monotonic()
        if login != self._login:
            self._login = login
            self._refusing, self._on_second, self._tls_failures = set(), set(), {}
        tested = self._tested_at = {key: self._tested_at.get(key, now) for key in reachable}
        self._refusing &= tested.keys()
        self._on_second &= tested.keys()
        self._tls_failures = {key: why for key, why in self._tls_failures.items() if key in tested}
        self._expiries = {key: at for key, at in self._expiries.items() if key in tested}
        due = (key for key, at in tested.items() if now - at >= _INTERVAL_SECONDS)
        chosen = nsmallest(_SERVERS_PER_ROUND, due, key=tested.__getitem__)
        tested.update(dict.fromkeys(chosen, now))
        results = await asyncio.gather(*(self._test(key, login) for key in chosen))
        return [
            key
            for key, grants in zip(chosen, results, strict=True)
            if grants
            and missing_feature_privileges(reachable[key].version, grants)
            != reachable[key].missing_feature_privileges
        ]

    async def _test(self, key: InstanceKey, login: Login, *, is_repeated: bool = False) -> list[Row]:
        """Test the login, and return the account's grants if they can be read."""
        grants: list[Row] = []
        try:
            async with await Connection.open(key, login, timeout=_LOGIN_SECONDS) as connection:
                self._expiries[key] = connection.certificate_expiry or math.inf
                # MariaDB lets an expired password in.
                await connection.query_texts("DO 1", timeout=_LOGIN_SECONDS)
                with suppress(StatementError):
                    grants = (await connection.query_texts(SHOW_GRANTS, timeout=_LOGIN_SECONDS))[0].rows
        except MySQLError as error:
            if is_login_refused(error):
                self._refusing.add(key)
                self._on_second.discard(key)
            return []
        self._refusing.discard(key)
        if connection.tls_failure and not is_repeated:  # a busy host can miss one handshake's timeout
            return await self._test(key, login, is_repeated=True)
        self._tls_failures.pop(key, None)
        if connection.tls_failure:
            self._tls_failures[key] = connection.tls_failure
        (self._on_second.add if login.uses_second_password(key) else self._on_second.discard)(key)
        return grants


def _is_needed_by_failover(server: Instance) -> bool:
    if not server.is_replica or server.is_co_master:
        return True
    may_matter = server.semi_sync_replica_enabled or server.promotion_rule != "must_not"
    return may_matter and server.replication_depth <= 1 and not server.is_downtimed
