"""Reloads TLS contexts when their files change, so that a certificate can be replaced without a restart."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Hashable, Iterable
from pathlib import Path

__all__ = ["current_context", "file_stamp"]

Stamp = tuple[int, int, int] | None
_contexts: dict[Hashable, tuple[list[Stamp], ssl.SSLContext]] = {}


def file_stamp(file: str) -> Stamp:
    """Return a value that changes when the file is written or replaced; None if it cannot be read."""
    try:
        stat = Path(file).stat()
    except OSError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns


def current_context(
    purpose: Hashable, files: Iterable[str], make: Callable[[], ssl.SSLContext]
) -> ssl.SSLContext:
    """Return the context that ``make`` builds from ``files``, rebuilding it if the files have changed.

    While the files are unusable, for example after a key is replaced but before its certificate is, the last
    valid context stays in use. Raises OSError if there is no such context.
    """
    names = tuple(filter(None, files))
    stamps, known = [file_stamp(name) for name in names], _contexts.get((purpose, names))
    if known is not None and known[0] == stamps:
        return known[1]
    try:
        context = make()
    except OSError:
        if known is None:
            raise
        context = known[1]
    _contexts[purpose, names] = stamps, context
    return context
