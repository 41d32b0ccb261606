"""Tests for files that tell a missing file from an inaccessible one. pathlib returns False for both."""

from __future__ import annotations

import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Raises OSError if the answer is unknown, as in a folder that this user may not enter."""
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    """Raises OSError like `exists`."""
    return stat.S_ISREG(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except FileNotFoundError, NotADirectoryError:
        return None
