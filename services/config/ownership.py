"""Checks that no other user can have written a configuration file, whose hooks would run as the service."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from services.config.errors import ConfigurationError

_MAX_LINKS = 40
_WRITABLE_BY_OTHERS = stat.S_IWGRP | stat.S_IWOTH  # with an ACL, the group's bits cover every named user


def refuse_foreign_file(path: Path) -> None:
    """Raise ConfigurationError unless only root and this user control the file and the way to it.

    The file is not opened, so the error says nothing about its content.
    """
    try:
        problem = _foreign_part(path.absolute())
    except (OSError, ValueError) as error:  # ValueError: a NUL in the path
        reason = getattr(error, "strerror", None) or str(error)
        raise ConfigurationError([f"{path}: cannot be read: {reason}; correct the path"]) from None
    if problem:
        raise ConfigurationError([f"{path}: was not read, because its hooks would run here, and {problem}"])


def _foreign_part(path: Path) -> str:
    """Follow the path as the kernel does, and describe the first part that another user could replace."""
    current, remaining, links = Path(), list(path.parts), 0
    while remaining:
        part = remaining.pop(0)
        current = current.parent if part == ".." else current / part
        found = current.lstat()
        if found.st_uid not in (0, os.geteuid()):
            return f"{current} belongs to another user; use a place that root or the service's user owns"
        if stat.S_ISLNK(found.st_mode):
            if (links := links + 1) > _MAX_LINKS:
                return "it has too many symbolic links"
            current, remaining = current.parent, [*current.readlink().parts, *remaining]
            continue
        is_sticky_folder = stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX  # such as /tmp
        if (
            found.st_mode & _WRITABLE_BY_OTHERS
            and not is_sticky_folder
            and not _is_kubernetes_volume(current)
        ):
            return f"other users can change {current}; run chmod go-w on it"
        if stat.S_ISREG(found.st_mode) and not found.st_size:  # any user can fill some of root's in /proc
            return "it is empty, or not stored on a disk; write a JSON object, at least {}"
    return ""


def _is_kubernetes_volume(folder: Path) -> bool:
    """Return whether this is the folder of a ConfigMap or Secret, which has mode 0777 but is read-only.

    A read-only mount alone proves nothing: under systemd's ProtectSystem, other users can still write there.
    """
    link = folder / "..data"
    return link.is_symlink() and link.lstat().st_uid == 0 and bool(os.statvfs(folder).f_flag & os.ST_RDONLY)
