"""A pytest plugin that lets more tests run at once while the machine has CPU time to spare.

Most long tests wait, but some need a whole core, and an overloaded machine makes the product react. So a
fixed number of workers is either slow or unreliable.
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Generator
from contextlib import ExitStack, suppress
from pathlib import Path

import psutil
import pytest

from services.host.limits import processor_limit

_SLOTS = 3
"""The number of tests that run however busy the machine is."""
_BUSY_FRACTION = 0.7
_SAMPLE_SECONDS = 1.5
_VALID_SECONDS = 3.0
"""An admission covers further short tests, which would take less time than the sample."""
_admitted_until = 0.0


@pytest.hookimpl(wrapper=True, tryfirst=True)  # the wait is no part of the test's timeout
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    global _admitted_until  # noqa: PLW0603
    folder = Path(item.config.getoption("--progress"))
    with ExitStack() as held:
        while time.monotonic() > _admitted_until and not any(
            _try_lock(held, folder / f"slot-{number}") for number in range(_SLOTS)
        ):
            if _has_spare_time(folder):
                _admitted_until = time.monotonic() + _VALID_SECONDS
        return (yield)


def _has_spare_time(folder: Path) -> bool:
    """Sample in one worker at a time, so that each sample includes the test that was admitted before."""
    with ExitStack() as held:
        if not _try_lock(held, folder / "sample"):
            time.sleep(0.2)
            return False
        times = psutil.cpu_times_percent(_SAMPLE_SECONDS)
    busy_cores = (100 - times.idle - times.iowait) / 100 * psutil.cpu_count()
    return busy_cores < _BUSY_FRACTION * processor_limit()


def _try_lock(held: ExitStack, path: Path) -> bool:
    with ExitStack() as attempt, suppress(BlockingIOError):
        fcntl.flock(attempt.enter_context(path.open("w")), fcntl.LOCK_EX | fcntl.LOCK_NB)
        held.push(attempt.pop_all())
        return True
    return False
