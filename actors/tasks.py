"""Background tasks of an actor: none is lost to garbage collection, none dies of an exception unseen."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import structlog

from services.host.tasks import TaskSet

__all__ = ["Periodic", "StartFailure", "until_started"]

_log = structlog.get_logger(__name__)
_AGAIN_SECONDS = 0.5
_START_AGAIN_SECONDS = 1.0


class StartFailure(str):
    """The state of an actor whose start has failed, as opposed to one that is still starting."""

    __slots__ = ()


async def until_started(start: Callable[[], Awaitable[None]], failed: Callable[[str], None]) -> None:
    """Try until it works; ``failed`` is called each time with the reason."""
    _be_spared_as_ray_is()
    while True:
        try:
            await start()
        except Exception as error:
            _log.exception("cannot start")
            failed(StartFailure(f"cannot start: {error}"))
            await asyncio.sleep(_START_AGAIN_SECONDS)
        else:
            _spare_the_collector()
            return


def _be_spared_as_ray_is() -> None:
    """Short of memory, the kernel first ends processes with a high ``oom_score_adj``. Ray raises that of its
    workers to 0 at least, whatever a unit file sets (OOMScoreAdjust): go back to the raylet's."""
    own, rays = Path("/proc/self/oom_score_adj"), Path(f"/proc/{os.getppid()}/oom_score_adj")
    with contextlib.suppress(OSError, ValueError):
        if int(rays.read_text()) < int(own.read_text()):
            own.write_text(rays.read_text())


def _spare_the_collector() -> None:
    """Leave out of garbage collections what exists now: it stays, and a failover should not wait for them."""
    gc.collect()
    gc.freeze()
    # Polls replace many long-lived objects and make few cycles. With the default thresholds, full
    # collections take a quarter of the processor time in a large fleet.
    gc.set_threshold(20_000, 20, 50)


class Periodic:
    """Belongs to one event loop."""

    def __init__(self) -> None:
        self._stopped = False
        self._tasks = TaskSet()

    def every(self, seconds: float, work: Callable[[], Awaitable[None]]) -> None:
        """Call ``work`` until ``stop``, ``seconds`` after it last ended. What it raises is logged."""

        async def loop() -> None:
            while not self._stopped:
                try:
                    await work()
                except Exception:
                    _log.exception("periodic work failed", work=getattr(work, "__name__", "work"))
                await asyncio.sleep(seconds)

        self.spawn(loop())

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Keep ``work``, which should not end, running."""
        self.every(_AGAIN_SECONDS, work)

    def spawn(self, work: Coroutine[Any, Any, None], *, ignore: type[Exception] | None = None) -> None:
        """Run ``work`` in the background, and log its errors except ``ignore``."""
        task = self._tasks.start(self._guarded(work, ignore))
        task.add_done_callback(lambda _: work.close())  # a task that is cancelled early never awaits it

    @staticmethod
    async def _guarded(work: Coroutine[Any, Any, None], ignore: type[Exception] | None) -> None:
        try:
            await work
        except Exception as error:
            if ignore is None or not isinstance(error, ignore):
                _log.exception("background work failed")

    def stop(self) -> None:
        self._stopped = True
        self._tasks.cancel()
