"""Waits for the actors of a previous node in the same directory to exit."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from actors.actor_names import LOCKS
from services.host.process_lock import read_lock_holder
from services.host.processor_time import LoadAwareDeadline

_EXIT_SECONDS = 10.0
_POLL_SECONDS = 0.05


def await_predecessor(
    node_directory: Path, is_cancelled: Callable[[], bool] = lambda: False
) -> tuple[int, ...]:
    """Wait up to 10 s (longer on a busy host) until no process holds a lock in the node directory.

    Returns the PIDs of the processes that still hold a lock.
    """
    deadline = LoadAwareDeadline(_EXIT_SECONDS)
    locks = [node_directory / name for name in LOCKS]
    while holders := tuple(holder.pid for lock in locks if (holder := read_lock_holder(lock))):
        if deadline.is_over or is_cancelled():
            return holders
        time.sleep(_POLL_SECONDS)
    return ()
