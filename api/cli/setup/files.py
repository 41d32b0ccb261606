"""Writes files so that a crash leaves the old or the new content, and a secret is never readable."""

from __future__ import annotations

import fcntl
import grp
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from services.host.files import opened_folder, replace_file
from services.planning.setup.model import SetupError

_SERVICE_GROUP = "orchestray"


def write_file(path: Path, content: bytes, *, like: Path | None = None, mode: int = 0) -> None:
    """Replace a file. Without ``like``, whose owner and mode it gets, or ``mode``, it is the service's."""
    owner = None
    if like is not None:
        found = like.stat()
        mode, owner = stat.S_IMODE(found.st_mode), (found.st_uid, found.st_gid)
    elif not mode and (group := _service_group()) is not None:
        mode, owner = 0o640, (-1, group)
    replace_file(path.resolve(), content, mode or 0o600, owner)


@contextmanager
def locked_folder(path: Path) -> Iterator[None]:
    """Create the configuration's folder, and keep a second run from changing it."""
    if is_new := not path.exists():
        path.mkdir(mode=0o750, parents=True)
        if (group := _service_group()) is not None:
            os.chown(path, -1, group)
            path.chmod(0o750)
    if not os.access(path, os.W_OK):
        raise SetupError(f"{path} is not writable: run this as root, or choose another file with --config")
    with opened_folder(path) as folder:
        try:
            fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SetupError(f"another `orchestray setup` is using {path}: wait until it has ended") from None
        try:
            yield
        finally:
            if is_new and not any(path.iterdir()):
                path.rmdir()


def _service_group() -> int | None:
    try:
        return grp.getgrnam(_SERVICE_GROUP).gr_gid if os.geteuid() == 0 else None
    except KeyError:
        return None
