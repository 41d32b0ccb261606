"""Writes files so that a crash leaves the old or the new content, and a secret is never readable."""

from __future__ import annotations

import fcntl
import grp
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from api.cli.setup.terminal import SetupError

_SERVICE_GROUP = "orchestray"


def write_file(path: Path, content: bytes, *, like: Path | None = None, mode: int = 0) -> None:
    """Replace a file. Without ``like``, whose owner and mode it gets, or ``mode``, it is the service's."""
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        if like is not None:
            found = like.stat()
            os.fchown(file.fileno(), found.st_uid, found.st_gid)
            os.fchmod(file.fileno(), stat.S_IMODE(found.st_mode))
        elif mode:
            os.fchmod(file.fileno(), mode)
        elif (group := _service_group()) is not None:
            os.fchown(file.fileno(), -1, group)
            os.fchmod(file.fileno(), 0o640)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    with _opened(path.parent) as folder:
        os.fsync(folder)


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
    with _opened(path) as folder:
        try:
            fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SetupError(f"another `orchestray setup` is using {path}: wait until it has ended") from None
        try:
            yield
        finally:
            if is_new and not any(path.iterdir()):
                path.rmdir()


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _service_group() -> int | None:
    try:
        return grp.getgrnam(_SERVICE_GROUP).gr_gid if os.geteuid() == 0 else None
    except KeyError:
        return None
