"""Connected network namespaces that act as separate hosts on this machine. They need root.

``namespace_pair`` creates two. ``switched_namespaces`` creates any number on one switch, and any two of those
can be cut off from each other.

A thread that is ``inside`` a namespace opens its sockets there. Threads and processes that it starts
meanwhile stay there. To start a process in another namespace, use ``command_prefix``.
"""

from __future__ import annotations

import ctypes
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.waiting import MARGIN

_CLONE_NEWNET = 0x40000000
_COMMAND_SECONDS = 10
_NETWORK = "10.213.77"  # inside the namespaces only, so it cannot conflict with other networks


@dataclass(frozen=True)
class Namespace:
    """A network namespace and its IP address."""

    name: str
    address: str

    @property
    def command_prefix(self) -> tuple[str, ...]:
        """Return the prefix that runs a command in this namespace."""
        nsenter = shutil.which("nsenter")
        assert nsenter is not None, "util-linux has it"
        return nsenter, f"--net=/run/netns/{self.name}"

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Move the current thread into this namespace during the block."""
        own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        try:
            there = os.open(f"/run/netns/{self.name}", os.O_RDONLY)
            try:
                _enter(there)
            finally:
                os.close(there)
            try:
                yield
            finally:
                _enter(own)
        finally:
            os.close(own)


def why_no_namespaces() -> str:
    """Return why namespaces cannot be created here, or an empty string if they can."""
    if os.geteuid() != 0:
        return "network namespaces are made as root only"
    try:
        with namespace_pair():
            return ""
    except (OSError, subprocess.SubprocessError) as error:
        return f"network namespaces cannot be made here: {error}"


@contextmanager
def namespace_pair() -> Iterator[tuple[Namespace, Namespace]]:
    """Create two connected namespaces, and remove them after the block."""
    prefix = f"orc-{os.getpid()}-{secrets.token_hex(3)}"
    namespaces = tuple(Namespace(f"{prefix}-{at}", f"{_NETWORK}.{at}") for at in (1, 2))
    with ExitStack() as cleanups:
        for namespace in namespaces:
            _ip("netns", "add", namespace.name)
            cleanups.callback(_remove, namespace)
        first, second = namespaces
        _ip(
            *("link", "add", "wire1", "netns", first.name, "type", "veth"),
            *("peer", "name", "wire2", "netns", second.name),
        )
        for at, namespace in enumerate(namespaces, start=1):
            _ip("-n", namespace.name, "address", "add", f"{namespace.address}/24", "dev", f"wire{at}")
            for device in ("lo", f"wire{at}"):
                _ip("-n", namespace.name, "link", "set", device, "up")
        yield first, second


@contextmanager
def switched_namespaces(number: int) -> Iterator[tuple[Namespace, ...]]:
    """Create ``number`` namespaces on a switch that has its own namespace. Remove all after the block."""
    prefix = f"orc-{os.getpid()}-{secrets.token_hex(3)}"
    switch = Namespace(f"{prefix}-s", "")
    namespaces = tuple(Namespace(f"{prefix}-{at}", f"{_NETWORK}.{at}") for at in range(1, number + 1))
    with ExitStack() as cleanups:
        for namespace in (switch, *namespaces):
            _ip("netns", "add", namespace.name)
            cleanups.callback(_remove, namespace)
        _ip("-n", switch.name, "link", "add", "switch", "type", "bridge", "forward_delay", "0")
        _ip("-n", switch.name, "link", "set", "switch", "up")
        for at, namespace in enumerate(namespaces, start=1):
            _ip(
                *("link", "add", "wire", "netns", namespace.name, "type", "veth"),
                *("peer", "name", f"port{at}", "netns", switch.name),
            )
            _ip("-n", switch.name, "link", "set", f"port{at}", "master", "switch", "up")
            _ip("-n", namespace.name, "address", "add", f"{namespace.address}/24", "dev", "wire")
            for device in ("lo", "wire"):
                _ip("-n", namespace.name, "link", "set", device, "up")
        yield namespaces


def cut(first: Namespace, second: Namespace, how: str = "unreachable") -> None:
    """Block traffic between two hosts. Connections fail at once, or time out if ``how`` is "blackhole"."""
    _ip("-n", first.name, "route", "add", how, f"{second.address}/32")
    _ip("-n", second.name, "route", "add", how, f"{first.address}/32")


def reconnect(first: Namespace, second: Namespace) -> None:
    """Restore the traffic that ``cut`` has blocked."""
    _ip("-n", first.name, "route", "delete", f"{second.address}/32")
    _ip("-n", second.name, "route", "delete", f"{first.address}/32")


def set_connected(address: str, hosts: Sequence[Namespace], *, is_connected: bool) -> None:
    """Connect a host to its switch, or disconnect it so that its packets vanish without a reply."""
    (host,) = (host for host in hosts if host.address == address)
    switch, _, number = host.name.rpartition("-")
    _ip(
        "-n",
        f"{switch}-s",
        "link",
        "set",
        f"port{number}",
        *(("master", "switch") if is_connected else ("nomaster",)),
    )


def remove_namespaces_of_killed_runs() -> None:
    """Remove the namespaces of test processes that no longer exist. A namespace's name contains the pid."""
    for path in Path("/run/netns").glob("orc-*-*"):
        pid = path.name.split("-")[1]
        if pid.isdigit() and not Path(f"/proc/{pid}").exists() and os.geteuid() == 0:
            _remove(Namespace(path.name, ""))


def _remove(namespace: Namespace) -> None:
    if Path(f"/run/netns/{namespace.name}").exists():
        _ip("netns", "delete", namespace.name)


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True, timeout=_COMMAND_SECONDS * MARGIN)


def _enter(descriptor: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(descriptor, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")
