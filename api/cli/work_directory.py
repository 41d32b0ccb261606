"""Manages the temporary directory that holds Ray's sockets and logs, and the sandbox, during one run."""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_PREFIX = "orchestray-"
_LOCK = "run.lock"
_NODE_LINK = "node"
_RUNS_KEPT = 5
_FILES_KEPT = 200
_TAIL_BYTES = 256 * 1024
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
    directory = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with suppress(OSError):
            fcntl.flock(directory, fcntl.LOCK_SH | fcntl.LOCK_NB)  # systemd-tmpfiles then spares it
        unlocked.rename(folder / _LOCK)  # other runs must not see the file before it is locked
        yield folder
    finally:
        _remove(folder)
        os.close(directory)
        os.close(lock)


def keep_logs_in(node_directory: Path, work: Path) -> None:
    """Have the run's logs saved when it ends or, if it is killed, when the next one starts."""
    (work / _NODE_LINK).symlink_to(node_directory.absolute())


def _remove(work: Path) -> None:
    with suppress(OSError):  # a full disk must not keep the node from starting
        if work.lstat().st_uid == os.geteuid() and (work / _NODE_LINK).is_dir():
            _save_logs(work, work / _NODE_LINK / "logs")
    shutil.rmtree(work, ignore_errors=True)


def _save_logs(work: Path, runs: Path) -> None:
    """Copy the ends of the newest logs to a folder that is named after the start of the run."""
    found = (*work.glob("r/*/head.log"), *work.glob("r/*/session_latest/logs/*"))
    logs = sorted((log.stat().st_mtime, log) for log in found if log.is_file() and log.stat().st_size)
    if not logs:
        return
    target = runs / time.strftime("%Y%m%dT%H%M%SZ", time.gmtime((work / _LOCK).stat().st_mtime))
    for older in sorted(runs.glob("*Z"), reverse=True)[_RUNS_KEPT - 1 :]:
        shutil.rmtree(older)
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for _, log in logs[-_FILES_KEPT:]:
        with log.open("rb") as source:
            source.seek(max(0, log.stat().st_size - _TAIL_BYTES))
            (target / log.name).write_bytes(source.read(_TAIL_BYTES))


def _remove_abandoned(base: Path) -> None:
    """Remove the directories left by killed runs. A live run always holds the lock in its directory."""
    for lock in base.glob(f"{_PREFIX}*/{_LOCK}"):
        with suppress(OSError):  # the directory may belong to another user
            fd = os.open(lock, os.O_RDWR | os.O_CLOEXEC)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _remove(lock.parent)
            finally:
                os.close(fd)
