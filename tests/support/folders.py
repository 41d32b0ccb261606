"""Temporary folders for servers and nodes. A later run removes those that a killed run has left."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from services.sandbox.topology import new_folder

_MEMORY = Path("/dev/shm")
_MEMORY_NEEDED = 6 * 2**30
_FOLDER_PREFIX = "orc-"


def short_directory() -> Path:
    """Create a private folder with a path short enough for Unix sockets, which pytest's are not.

    Its name contains our pid, so that a later run can remove the folders of runs that were killed.
    """
    return new_folder(f"{_FOLDER_PREFIX}{os.getpid()}-")


def server_directory() -> Path:
    """Like ``short_directory``, but in memory if there is room: servers start and commit faster there."""
    if not os.access(_MEMORY, os.W_OK) or shutil.disk_usage(_MEMORY).free < _MEMORY_NEEDED:
        return short_directory()
    return Path(tempfile.mkdtemp(prefix=f"{_FOLDER_PREFIX}{os.getpid()}-", dir=_MEMORY))


def remove_folders_of_killed_runs() -> None:
    """Remove the folders of test processes that no longer exist. Their servers died with them."""
    pattern = f"{_FOLDER_PREFIX}*-*"
    for folder in (*Path(tempfile.gettempdir()).glob(pattern), *_MEMORY.glob(pattern)):
        pid = folder.name.removeprefix(_FOLDER_PREFIX).partition("-")[0]
        if pid.isdigit() and not Path(f"/proc/{pid}").exists():
            shutil.rmtree(folder, ignore_errors=True)
