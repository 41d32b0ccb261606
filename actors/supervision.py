"""Supervision of other actors: one that does not exist is started, one that hangs is ended.

Ray restarts an actor whose process has died. It does not notice one that was stopped, and does not
recreate one that it has given up: that is what this is for. An actor that is slow because it gets no
processor time is not ended: a restart would only add to the load.

A call to another actor costs both processes more than most that it is for, so those that are made each second
anyway serve as liveness calls.
"""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from actors.handles import ActorClient, NoAnswerError
from services.config import Settings
from services.host.process_lock import end_holder, holder_of
from services.host.processor_time import hangs
from services.model.keys import NO_KEY
from services.model.records.recoveries import ReportEvent
from services.model.request_errors import RequestUnconfirmedError, UnavailableError

__all__ = ["ORPHAN_SECONDS", "LifeSigns", "LockHolder", "Started", "watch_over"]

_START_SECONDS = 30.0
_SIGN_SECONDS = 1.2
"""Somewhat more than the time between two calls that are made each second."""
_SILENT_SECONDS = 60.0
"""An actor that has been silent for so long is ended even if it seems to be at work."""
ORPHAN_SECONDS = 10.0
"""An actor that waits for its lock for so long ends the process that holds it: an earlier incarnation, which
Ray, and so the rest of the node, does not know any more."""


class LifeSigns:
    """Of an actor that calls, or answers, each second anyway: it needs no liveness call until that fails."""

    def __init__(self) -> None:
        self._last_until = -math.inf

    def seen(self) -> None:
        self._last_until = time.monotonic() + _SIGN_SECONDS

    @property
    def left_seconds(self) -> float:
        """Until a liveness call is due; 0 or less: it is."""
        return self._last_until - time.monotonic()


async def _always() -> bool:
    return True


async def watch_over(
    actor: ActorClient[Any],
    *,
    patience: float,
    start: Callable[[], Awaitable[None]],
    replace: Callable[[], Awaitable[None]],
    is_hanging: Callable[[], Awaitable[bool]] = _always,
    call: Callable[[float], Awaitable[object]] | None = None,
) -> bool:
    """One liveness call of ``patience`` seconds, and what follows from it. Whether it was answered.

    ``is_hanging`` distinguishes an actor that hangs from one that gets no processor time. ``call`` is made in
    place of ``ping``, with the seconds that it may take.
    """
    asked_at = time.monotonic()
    try:
        await (call or actor.ping)(patience)
    except UnavailableError:
        await start()
    except NoAnswerError:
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
    """The process of an actor of the head, known by the lock that it holds in the node's directory."""

    def __init__(self, name: str, lock: Path, settings: Callable[[], Settings], event: ReportEvent) -> None:
        self._name = name
        self._lock = lock
        self._settings = settings
        self._event = event

    @property
    def patience(self) -> float:
        """So many seconds a liveness call may take."""
        return float(self._settings().RestartLeaderAfterSeconds)

    async def watch(
        self,
        actor: ActorClient[Any],
        start: Callable[[], Awaitable[None]],
        call: Callable[[float], Awaitable[object]] | None = None,
    ) -> bool:
        """As `watch_over`."""
        return await watch_over(
            actor, patience=self.patience, start=start, replace=self.end, is_hanging=self.hangs, call=call
        )

    async def hangs(self) -> bool:
        """False while no process holds the lock: the actor is only being started, on a busy machine."""
        holder = holder_of(self._lock)
        return holder is not None and await hangs(holder[0])

    async def end(self) -> None:
        """End the process; Ray restarts the actor."""
        if end_holder(self._lock) is not None:
            message = f"{self._name} did not respond for {self.patience:g} s and was killed; Ray restarts it"
            self._event("supervision", message, NO_KEY, "")


class Started:
    """When something was last started, and whether it has worked since.

    A call of one that is only being started waits: ending it for that would begin it all over again.
    """

    def __init__(self) -> None:
        self._at = time.monotonic()
        self.worked = False

    @property
    def may_be_ended(self) -> bool:
        return self.worked or time.monotonic() - self._at > _START_SECONDS
