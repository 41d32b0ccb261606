"""The actors of a node that ran in the same directory before, and may not have ended yet."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from actors.actor_names import LOCKS
from services.host.process_lock import holder_of
from services.host.processor_time import LoadAwareDeadline

__all__ = ["await_predecessor"]

_END_SECONDS = 10.0
_POLL_SECONDS = 0.05


def await_predecessor(
    node_directory: Path, is_cancelled: Callable[[], bool] = lambda: False
) -> tuple[int, ...]:
    """Wait until no process holds a lock of this directory: for 10 s at most, longer on a busy host.

    Returns the ids of the processes that still hold one.
    """
    patience = LoadAwareDeadline(_END_SECONDS)
    locks = [node_directory / name for name in LOCKS]
    while holders := tuple(holder[0] for lock in locks if (holder := holder_of(lock))):
        if patience.is_over or is_cancelled():
            return holders
        time.sleep(_POLL_SECONDS)
    return ()
