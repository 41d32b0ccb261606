"""Checks that ``orchestray serve`` runs before it starts Ray, so that errors are reported immediately."""

from __future__ import annotations

import fcntl
import os
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from actors.predecessor import await_predecessor
from services.config import Settings
from services.config.addresses import parse_listen_address
from services.host.ports import bind_tcp, bind_unix
from services.node.startup_checks import refuse_moved_member, refuse_unsupported


class PreflightError(Exception):
    """The node cannot start with its current configuration."""


def check_settings(settings: Settings) -> None:
    """Raise ConfigurationError if valid settings conflict with each other or cannot be used on this host."""
    refuse_unsupported(settings)
    refuse_moved_member(settings)


def check_host_ready(settings: Settings, stop: threading.Event) -> None:
    """Wait for the previous run's actors to exit, then raise PreflightError unless the ports are free."""
    await_predecessor(settings.node_directory(), stop.is_set)
    addresses = {"ListenAddress": settings.ListenAddress, "HAProxyAgentAddress": settings.HAProxyAgentAddress}
    with ExitStack() as probes:
        if settings.ListenSocket:
            del addresses["ListenAddress"]
            try:
                probes.enter_context(bind_unix(settings.ListenSocket))
            except OSError as error:
                raise PreflightError(
                    f"ListenSocket: cannot listen on {settings.ListenSocket}: {error.strerror or error}"
                ) from None
        for key, address in addresses.items():
            if not address:
                continue
            host, port = parse_listen_address(address)
            try:
                probes.enter_context(bind_tcp(host, port)).listen()
            except OSError as error:
                raise PreflightError(
                    f"{key}: cannot listen on {address}: {error.strerror or error}"
                ) from None


@contextmanager
def node_lock(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on the node directory. The kernel releases it if the process dies.

    Entering the context creates the directory if it is missing, and raises PreflightError on failure.
    """
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        fd = os.open(directory / "serve.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise PreflightError(
            f"cannot create the node directory {directory}: {error.strerror} "
            "(it is next to SQLite3DataFile, unless NodeDirectory is set)"
        ) from None
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(fd, 20, 0).decode(errors="replace").strip()
        os.close(fd)
        raise PreflightError(
            f"orchestray serve is already running on {directory} (process {holder}): stop it, or "
            "give this node its own SQLite3DataFile or NodeDirectory"
        ) from None
    try:
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        with suppress(OSError):
            os.close(fd)
