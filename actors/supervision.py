"""Supervises other actors: starts missing actors and kills hung ones.

Ray restarts an actor whose process has died, but it neither detects a stopped process nor recreates an actor
that it has given up on. This module covers those cases. An actor that is merely starved of CPU time is not
killed, because a restart would add to the load.

The overhead of a remote call usually exceeds the work that it requests, so calls that are already made every
second double as liveness checks.
"""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from actors.handles import ActorClient, ActorTimeoutError
from services.config import Settings
from services.host.process_lock import kill_lock_holder, read_lock_holder
from services.host.processor_time import is_process_hung
from services.model.keys import NO_KEY
from services.model.records.recoveries import ReportEvent
from services.model.request_errors import RequestUnconfirmedError, UnavailableError

_START_SECONDS = 30.0
_ACTIVITY_SECONDS = 1.2
"""Slightly longer than the gap between two calls that are made once a second."""
_SILENT_SECONDS = 60.0
"""An actor that is unresponsive for this long is killed even if it appears to be working."""
ORPHAN_SECONDS = 10.0
"""After waiting this long for its lock, an actor kills the holder. The holder is an orphaned earlier process
of the same actor, unknown to Ray and therefore to the rest of the node."""


class ActivityTracker:
    """Tracks an actor's regular calls or replies. No liveness check is needed while they keep arriving."""

    def __init__(self) -> None:
        self._last_until = -math.inf

    def seen(self) -> None:
        self._last_until = time.monotonic() + _ACTIVITY_SECONDS

    @property
    def left_seconds(self) -> float:
        """The time until the next liveness check. Zero or less means that a check is due."""
        return self._last_until - time.monotonic()


async def supervise_actor(
    actor: ActorClient[Any],
    *,
    patience: float,
    start: Callable[[], Awaitable[None]],
    replace: Callable[[], Awaitable[None]],
    is_hanging: Callable[[], Awaitable[bool]],
    call: Callable[[float], Awaitable[object]] | None = None,
) -> bool:
    """Check an actor's liveness, start or replace it if necessary, and return whether it responded.

    ``patience`` is the timeout in seconds. ``is_hanging`` distinguishes a hung actor from one that is starved
    of CPU time. If ``call`` is given, it is called with the timeout instead of ``ping``.
    """
    asked_at = time.monotonic()
    try:
        await (call or actor.ping)(patience)
    except UnavailableError:
        await start()
    except ActorTimeoutError:
        actor.silent_since = actor.silent_since or asked_at
        if time.monotonic() - actor.silent_since > _SILENT_SECONDS or await is_hanging():
            actor.silent_since = 0.0
            await replace()
        return False
    except RequestUnconfirmedError:  # Ray is restarting it
        pass
    else:
        actor.silent_since = 0.0
        return True
    actor.silent_since = 0.0
    return False


class LockHolder:
    """The process of an actor on the head node, identified by the lock it holds in the node directory."""

    def __init__(self, name: str, lock: Path, settings: Callable[[], Settings], event: ReportEvent) -> None:
        self._name = name
        self._lock = lock
        self._settings = settings
        self._event = event

    @property
    def patience(self) -> float:
        """The timeout of a liveness check, in seconds."""
        return float(self._settings().RestartLeaderAfterSeconds)

    async def watch(
        self,
        actor: ActorClient[Any],
        start: Callable[[], Awaitable[None]],
        call: Callable[[float], Awaitable[object]] | None = None,
    ) -> bool:
        """Run `supervise_actor` for the actor, killing the lock holder if it is hung."""
        return await supervise_actor(
            actor, patience=self.patience, start=start, replace=self.end, is_hanging=self.hangs, call=call
        )

    async def hangs(self) -> bool:
        """Return whether the lock holder is hung. Without a holder, the actor is just slow to start."""
        holder = read_lock_holder(self._lock)
        return holder is not None and await is_process_hung(holder.pid)

    async def end(self) -> None:
        """Kill the lock holder, so that Ray restarts the actor."""
        if kill_lock_holder(self._lock) is not None:
            message = f"{self._name} did not respond for {self.patience:g} s and was killed; Ray restarts it"
            self._event("supervision", message, NO_KEY, "")


class StartupTracker:
    """Records when an actor was last started and whether it has responded since.

    Calls block while an actor is starting. Killing it for that reason would only repeat the startup.
    """

    def __init__(self) -> None:
        self._at = time.monotonic()
        self.worked = False

    @property
    def may_be_killed(self) -> bool:
        return self.worked or time.monotonic() - self._at > _START_SECONDS
