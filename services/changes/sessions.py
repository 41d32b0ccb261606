"""Opens and keeps the fenced MySQL sessions of one change."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace

from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.mysql.connection import Login
from services.mysql.errors import ConnectError, LostError
from services.mysql.session import ActingSession, Mandate
from services.mysql.standby import StandbyConnections
from services.planning.timing import Timing

__all__ = ["Sessions"]

_STANDBY_SECONDS = 0.15


class Sessions:
    """The acting sessions of one recovery, one per server, opened when first needed."""

    def __init__(
        self,
        login: Login,
        mandate: Mandate,
        timing: Timing,
        *,
        dry_run: bool = False,
        standby: StandbyConnections | None = None,
    ) -> None:
        self._standby = standby
        self._connect = ActingSession.open_for_reading if dry_run else ActingSession.open
        self._login = login
        self._mandate = mandate
        self._timing = timing
        self._open: dict[InstanceKey, ActingSession] = {}
        self._turns: dict[InstanceKey, asyncio.Lock] = {}
        self._silent: dict[InstanceKey, ConnectError] = {}
        self._stopping: dict[InstanceKey, asyncio.Task[None]] = {}
        self._known: dict[InstanceKey, Instance] = {}
        self.is_connect_unanswered: Callable[[InstanceKey], bool] = lambda _key: False
        """Whether a connection attempt that began earlier has already waited as long as `dial` would."""

    def know(self, instances: Iterable[Instance]) -> None:
        """From now on statements about replication name the channels that are known of these, where they
        must."""
        self._known.update({instance.key: instance for instance in instances})

    def name_channel(self, key: InstanceKey, name: str) -> None:
        """The same for a channel that is about to be created."""
        self._known[key] = replace(self._known.get(key) or Instance(key=key), channel_name=name)

    async def on(self, key: InstanceKey, *, timeout: float | None = None) -> ActingSession:
        """The session on a server; a new one if there is none or it was lost. Raises as its ``open``."""
        async with self._turns.setdefault(key, asyncio.Lock()):
            silent = self._silent.pop(key, None)
            if silent is not None:
                raise silent
            session = self._open.get(key)
            if session is None or session.closed:
                timeout = timeout or self._timing.statement
                session = await self._on_standby(key)
                session = session or await self._connect(key, self._login, self._mandate, timeout=timeout)
                self._open[key] = session
                if key in self._known:
                    session.semi_sync_names = self._known[key].semi_sync_source_names
            if key in self._known:
                session.use_channel_of(self._known[key])
            return session

    async def _on_standby(self, key: InstanceKey) -> ActingSession | None:
        """A connection that is silent proves nothing about its server: a firewall may have dropped it."""
        connection = self._standby.take(key, self._login) if self._standby is not None else None
        if connection is None:
            return None
        try:
            return await ActingSession.on(connection, self._login, self._mandate, timeout=_STANDBY_SECONDS)
        except (LostError, ConnectError):
            return None

    def at_hand(self, key: InstanceKey) -> ActingSession | None:
        """The session on a server, if it is open and no STOP is pending there."""
        session = self._open.get(key)
        return None if session is None or session.closed or key in self._stopping else session

    def has_reached(self, key: InstanceKey) -> bool:
        return key in self._open

    async def prepare(self, instances: Iterable[Instance]) -> None:
        """Open sessions on all of them side by side. An error is raised only when the session is needed.

        A server that did not answer now is not waited for a second time then. One whose host was already
        unreachable gets the short bound, because a failover waits for it.
        """
        keys = {
            one.key: self._timing.dial if one.last_check_outcome is CheckOutcome.UNREACHABLE else None
            for one in instances
        }
        opening = (self.on(key, timeout=timeout) for key, timeout in keys.items())
        found = await asyncio.gather(*opening, return_exceptions=True)
        for key, error in zip(keys, found, strict=True):
            if isinstance(error, ConnectError) and error.outcome.is_silence:
                self._silent[key] = error

    async def dial(self, key: InstanceKey) -> ActingSession:
        """A new session on a server that may be dead, within the short bound."""
        before = self._open.pop(key, None)
        if before is not None:
            await before.close()
        if self.is_connect_unanswered(key):
            raise ConnectError(key, CheckOutcome.SILENT, "a connection attempt is still unanswered")
        session = await self._connect(key, self._login, self._mandate, timeout=self._timing.dial)
        self._open[key] = session
        return session

    def stop_beside(self, session: ActingSession, *, step: str, timeout: float) -> asyncio.Task[None]:
        """Have the receiver stopped in a session beside this one. ``stopped`` awaits its return."""

        async def stop() -> None:
            beside = await session.second_session(timeout=self._timing.statement)
            try:
                await beside.act(session.dialect.stop_receiver, step=step, timeout=timeout)
            finally:
                await beside.close()

        task = asyncio.ensure_future(stop())
        task.add_done_callback(lambda done: done.cancelled() or done.exception())  # never unretrieved
        self._stopping[session.key] = task
        return task

    async def stopped(self, key: InstanceKey) -> None:
        """Wait until a STOP that was issued on the server has returned; its time-out is the bound."""
        task = self._stopping.pop(key, None)
        if task is not None:
            await asyncio.wait({task})

    async def close(self) -> None:
        for task in self._stopping.values():
            task.cancel()
        sessions, self._open = list(self._open.values()), {}
        try:
            await asyncio.gather(*(session.close() for session in sessions), return_exceptions=True)
        finally:  # after a cancellation some closes never began, and those sessions would keep their locks
            for session in sessions:
                session.abort()
