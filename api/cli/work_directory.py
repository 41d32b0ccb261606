"""Manages the temporary directory that holds Ray's sockets and logs, and the sandbox, during one run."""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

__all__ = ["work_directory"]

_PREFIX = "orchestray-"
_LOCK = "run.lock"
_MAX_PATH_BYTES = 38
"""A socket path is limited to 107 bytes, of which r/2/session_<date>_<pid>/sockets/plasma_store takes 66."""


@contextmanager
def work_directory() -> Iterator[Path]:
    """Create a private temporary directory with a short path, and remove it on exit."""
    base = Path(tempfile.gettempdir())
    if len(os.fsencode(base / f"{_PREFIX}12345678")) > _MAX_PATH_BYTES:
        base = Path("/tmp")  # noqa: S108
    _remove_abandoned(base)
    folder = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=base))
    unlocked = folder / f"{_LOCK}.new"
    lock = os.open(unlocked, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        unlocked.rename(folder / _LOCK)  # other runs must not see the file before it is locked
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        os.close(lock)


def _remove_abandoned(base: Path) -> None:
    """Remove the directories left by killed runs. A live run always holds the lock in its directory."""
    for lock in base.glob(f"{_PREFIX}*/{_LOCK}"):
        with suppress(OSError):  # the directory may belong to another user
            fd = os.open(lock, os.O_RDWR | os.O_CLOEXEC)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(lock.parent, ignore_errors=True)
            finally:
                os.close(fd)
