"""Provides TLS files: reloads contexts when the files change, and holds copies on hosts that lack them."""

from __future__ import annotations

import contextlib
import os
import ssl
from collections.abc import Callable, Hashable, Iterable
from pathlib import Path

from services.host.tls_errors import isolate_errors

_MFD_CLOEXEC = 1
Stamp = tuple[int, int, int] | None
_contexts: dict[Hashable, tuple[list[Stamp], ssl.SSLContext]] = {}
_copies: dict[str, Path] = {}


def read_copies(files: Iterable[str]) -> dict[str, bytes]:
    """Return the contents of the readable files, for `install_copies` on another host."""
    copies = {}
    for file in filter(None, files):
        with contextlib.suppress(OSError):
            copies[file] = Path(file).read_bytes()
    return copies


def install_copies(copies: dict[str, bytes]) -> None:
    """Hold the files that this host lacks in memory, so that no private key is written to its disk."""
    for file, content in copies.items():
        if file not in _copies and not os.access(file, os.R_OK):
            _copies[file] = Path(f"/proc/self/fd/{_memory_file()}")
        if file in _copies and _copies[file].read_bytes() != content:
            _copies[file].write_bytes(content)


def _memory_file() -> int:
    """Call the C library, because conda-forge's Python, which the packages bundle, lacks ``memfd_create``."""
    import ctypes

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"tls", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def local_path(file: str) -> str:
    """Return the path at which this process can read a configured file."""
    return str(_copies.get(file, file))


def file_stamp(file: str) -> Stamp:
    """Return a value that changes when the file is written or replaced; None if it cannot be read."""
    try:
        stat = Path(local_path(file)).stat()
    except OSError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns


def client_context(ca_file: str = "") -> ssl.SSLContext:
    """Return a context that trusts ``ca_file``, or else the system's CAs. Raises OSError.

    Like curl, it accepts certificates without key usages or key identifiers. Python's default refuses them,
    and with them those that MySQL generates and many CAs that were made with ``openssl``.
    """
    context = ssl.create_default_context(cafile=local_path(ca_file) or None)  # noqa: TID251
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return isolate_errors(context)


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
