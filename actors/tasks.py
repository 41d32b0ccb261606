"""Runs an actor's background tasks, protecting them from garbage collection and logging their errors."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import sys
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import structlog

from services.host.tasks import TaskSet

_log = structlog.get_logger(__name__)
_RESTART_SECONDS = 0.5
_SWITCH_SECONDS = 0.0005
"""Ray's threads need the GIL many times to deliver a call, and wait this long each time for a busy loop."""
_START_RETRY_SECONDS = 1.0


class StartFailure(str):
    """An actor state that means startup has failed, as opposed to being still in progress."""

    __slots__ = ()


async def retry_until_started(start: Callable[[], Awaitable[None]], failed: Callable[[str], None]) -> None:
    """Retry ``start`` until it succeeds, and call ``failed`` with the reason after each failure."""
    _inherit_raylet_oom_score()
    while True:
        try:
            await start()
        except Exception as error:
            _log.exception("cannot start")
            failed(StartFailure(f"cannot start: {error}"))
            await asyncio.sleep(_START_RETRY_SECONDS)
        else:
            tune_interpreter()
            return


def _inherit_raylet_oom_score() -> None:
    """Lower this process's ``oom_score_adj`` to the raylet's, so that the OOM killer does not prefer it.

    Ray raises the value to at least 0 for its workers, regardless of OOMScoreAdjust in the unit file.
    """
    own, raylet = Path("/proc/self/oom_score_adj"), Path(f"/proc/{os.getppid()}/oom_score_adj")
    with contextlib.suppress(OSError, ValueError):
        if int(raylet.read_text()) < int(own.read_text()):
            own.write_text(raylet.read_text())


def tune_interpreter() -> None:
    """Keep garbage collection and other threads from delaying the event loop. Call this after the start."""
    sys.setswitchinterval(_SWITCH_SECONDS)
    gc.collect()
    gc.freeze()
    # Polls replace many long-lived objects and make few cycles. With the default thresholds, full
    # collections take a quarter of the CPU time in a large fleet.
    gc.set_threshold(20_000, 20, 50)


class Periodic:
    """Runs periodic and background tasks on a single event loop."""

    def __init__(self) -> None:
        self._stopped = False
        self._tasks = TaskSet()

    def every(self, seconds: float, work: Callable[[], Awaitable[None]]) -> None:
        """Call ``work`` repeatedly until ``stop``, pausing ``seconds`` between calls. Errors are logged."""

        async def loop() -> None:
            while not self._stopped:
                try:
                    await work()
                except Exception:
                    _log.exception("periodic work failed", work=getattr(work, "__name__", "work"))
                await asyncio.sleep(seconds)

        self.spawn(loop())

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run the long-lived task ``work``, and restart it if it returns or fails."""
        self.every(_RESTART_SECONDS, work)

    def spawn(self, work: Coroutine[Any, Any, None], *, ignore: type[Exception] | None = None) -> None:
        """Run ``work`` in the background, and log any error that is not of type ``ignore``."""
        task = self._tasks.start(self._run_logging_errors(work, ignore))
        task.add_done_callback(lambda _: work.close())  # a task that is cancelled early never awaits it

    @staticmethod
    async def _run_logging_errors(work: Coroutine[Any, Any, None], ignore: type[Exception] | None) -> None:
        try:
            await work
        except Exception as error:
            if ignore is None or not isinstance(error, ignore):
                _log.exception("background work failed")

    def stop(self) -> None:
        self._stopped = True
        self._tasks.cancel()
