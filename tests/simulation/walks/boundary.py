"""Connects the product to a simulation, by replacing its clock, its random ids and its I/O with servers.

A silent master is not tested through witnesses: its replicas notice the silence by themselves.
"""

from __future__ import annotations

import itertools
import secrets
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime, tzinfo
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from services.changes import environment, operation_run, saved_transactions
from services.changes.deposed_locks import DeposedLocks
from services.changes.executor import ALL_ACTIONS
from services.changes.failover import deposed
from services.changes.preflight import Forecast
from services.changes.sessions import Sessions
from services.changes.stale_dump_threads import StaleDumpThreads
from services.changes.steps.replication_account import ChannelTemplate
from services.healing import deletions, hidden_differences, incomplete_copies, lost_servers, rebuilds
from services.host import times
from services.model.instance import CheckOutcome
from services.mysql.connection import Connection
from services.mysql.session import FencedSession
from services.operations import old_connections, operation_change
from services.recovery.silent_master import silent_masters
from tests.simulation.walks.copies import Copies
from tests.simulation.walks.sessions import Session
from tests.simulation.walks.steps import WalkSteps

_EPOCH = 1_795_000_000
_MOMENT = 1e-6


class Clock:
    """A replacement for the ``time`` module. No two readings are equal, as on a real machine."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now, self._last = now, 0.0

    def monotonic(self) -> float:
        self._last = max(self._now(), self._last + _MOMENT)
        return self._last

    def time(self) -> float:
        return _EPOCH + self.monotonic()

    def time_ns(self) -> int:
        return int(self.time() * 1e9)


class _SilentLog:
    def __getattr__(self, _level: str) -> Callable[..., None]:
        return lambda *_args, **_kwargs: None


def _returning(value: object) -> Callable[..., Any]:
    async def call(*_args: object, **_kwargs: object) -> object:
        return value

    return call


def _globals_to_replace(clock: Clock) -> Iterator[tuple[object, str, object]]:
    class VirtualDatetime(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> datetime:
            return datetime.fromtimestamp(clock.time(), tz)

    numbers = itertools.count(1)
    ids = SimpleNamespace(token_hex=lambda _length: f"{next(numbers):04}")
    yield times, "datetime", VirtualDatetime
    for name, module in list(sys.modules.items()):
        if name.startswith("services."):
            names = vars(module)
            yield from [(module, "time", clock)] * (names.get("time") is time)
            yield from [(module, "secrets", ids)] * (names.get("secrets") is secrets)
            yield from [(module, "_log", _SilentLog())] * ("_log" in names)


@contextmanager
def simulated_io(clock: Clock, steps: WalkSteps, copies: Copies) -> Iterator[None]:
    async def connect(key: Any, *_args: object, timeout: float = 1.0) -> Session:
        return Session(steps, await steps.reach(key, timeout=timeout))

    async def check_server(sessions: Sessions, key: Any) -> None:
        if (
            key in sessions.expected
            and steps.servers.connect_outcome(host := steps.servers.by_key[key]) is CheckOutcome.OK
        ):
            session = Session(steps, host)
            await sessions.expected.check(key, session.dialect, session.read)

    replacements = (
        *_globals_to_replace(clock),
        (Connection, "open", connect),
        (FencedSession, "open", connect),
        (FencedSession, "open_for_reading", connect),
        (Sessions, "check_server", check_server),
        (lost_servers, "was_shut_down_cleanly", _returning(False)),
        (deposed, "fence", Session.fence),
        (DeposedLocks, "take", _returning(None)),
        (deposed, "read_only_warnings", _returning(())),
        (environment, "read_account", _returning(None)),
        (old_connections, "list_connections", _returning({})),
        (operation_change, "preflight", _returning(Forecast())),
        (operation_run, "channel_of", Session.read_channel),
        (rebuilds, "check_can_copy", copies.check_rebuild),
        (rebuilds, "copy_channel", _returning(ChannelTemplate())),
        (deletions, "read_catalog", copies.read_catalog),
        (deletions, "read_binlog_start_gtids", copies.read_binlog_start_gtids),
        (hidden_differences, "read_nontransactional_tables", copies.read_nontransactional_tables),
        (rebuilds, "record_current_readers", _returning(None)),
        (hidden_differences, "was_shut_down_cleanly", _returning(False)),
        (incomplete_copies, "read_emptied_tables", copies.read_emptied_tables),
        (saved_transactions, "_dump", copies.read_transactions),
        (saved_transactions, "_dump_to_file", copies.save_transactions),
        (silent_masters, "_needs_proof", lambda *_: False),
        (StaleDumpThreads, "start_killing", lambda *_: None),
    )
    with ExitStack() as patches:
        patches.enter_context(patch.dict(ALL_ACTIONS, steps.with_actions(copies.actions), clear=True))
        for owner, name, value in replacements:
            patches.enter_context(patch.object(owner, name, value))
        yield
