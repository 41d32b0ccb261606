"""A network of hosts that can be partitioned: each host is a network namespace, and one bridge connects them.

The bridge is in a namespace that this process moves into, so that it is invisible outside. To cut one host
off from another, the first gets a wrong MAC address for the second in its neighbour table: its packets are
dropped silently, in this direction only, and no packet filter is needed.

Where namespaces cannot be created (without root), every host is 127.0.0.1 and nothing can be cut.
"""

from __future__ import annotations

import ctypes
import itertools
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.support.hosts.namespaces import why_no_namespaces

_CLONE_NEWNET = 0x40000000
_COMMAND_SECONDS = 20
_PREFIX = "orcc"
_NETWORK = "10.213"
_BRIDGE_IP = f"{_NETWORK}.0.1"
_BRIDGE_ADDRESS = "02:00:00:00:00:01"  # unless it is set, it changes as hosts come and go
_UNUSED_ADDRESS = "02:00:00:00:ff:ff"
_NAMESPACE_DIRECTORY = Path("/run/netns")


@dataclass(frozen=True, slots=True)
class Host:
    """``command_prefix``: the prefix for a command that is to run on this host."""

    name: str
    address: str
    command_prefix: tuple[str, ...] = ()


class Network:
    """``host(name)`` adds a host. ``cut`` and ``heal`` block and restore traffic from one host to another."""

    def __init__(self, prefix: str | None) -> None:
        """Name the namespaces with ``prefix``. If it is None, use no namespaces."""
        self._prefix = prefix
        self._hosts: dict[str, Host] = {}
        self._cuts: set[tuple[str, str]] = set()
        self._numbers = itertools.count(1)

    @property
    def can_cut(self) -> bool:
        return self._prefix is not None

    @property
    def cuts(self) -> frozenset[tuple[str, str]]:
        """Return the (sender, receiver) pairs whose packets are dropped."""
        return frozenset(self._cuts)

    def host(self, name: str) -> Host:
        """Add a host. Its address is never reused, and sorts after all earlier ones, also as text."""
        assert name not in self._hosts
        alone = self._prefix is None
        host = Host(name, "127.0.0.1") if alone else self._create_host(name, next(self._numbers))
        self._hosts[name] = host
        return host

    def remove_host(self, name: str) -> None:
        self.heal([pair for pair in self.cuts if name in pair])
        del self._hosts[name]
        _ip("netns", "delete", f"{self._prefix}-{name}")

    def cut(self, pairs: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
        """Drop packets from the first to the second host of each pair. Returns the pairs not cut before."""
        assert self.can_cut
        new = [pair for pair in pairs if pair not in self._cuts]
        for sender, receiver in new:
            host, to = self._hosts[sender], self._hosts[receiver]
            words = (
                "neigh",
                "replace",
                to.address,
                "lladdr",
                _UNUSED_ADDRESS,
                "dev",
                "eth0",
                "nud",
                "permanent",
            )
            _ip("-n", f"{self._prefix}-{host.name}", *words)
            self._cuts.add((sender, receiver))
        return new

    def heal(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Restore traffic for pairs that were cut."""
        for sender, receiver in pairs:
            to = self._hosts[receiver]
            _ip("-n", f"{self._prefix}-{sender}", "neigh", "del", to.address, "dev", "eth0")
            self._cuts.discard((sender, receiver))

    def _create_host(self, name: str, number: int) -> Host:
        nsenter = shutil.which("nsenter")
        assert nsenter is not None, "util-linux has it"
        namespace, wire = f"{self._prefix}-{name}", f"w{number}"
        address = f"{_NETWORK}.{100 + number // 100}.{100 + number % 100}"
        _ip("netns", "add", namespace)
        _ip("link", "add", wire, "type", "veth", "peer", "name", "eth0", "netns", namespace)
        _ip("link", "set", wire, "master", "bridge", "up")
        _ip("-n", namespace, "address", "add", f"{address}/16", "dev", "eth0")
        for device in ("lo", "eth0"):
            _ip("-n", namespace, "link", "set", device, "up")
        return Host(name, address, (nsenter, f"--net={_NAMESPACE_DIRECTORY / namespace}"))

    def remove(self) -> None:
        for namespace in _NAMESPACE_DIRECTORY.glob(f"{self._prefix}-*") if self._prefix is not None else ():
            with suppress(subprocess.SubprocessError):
                _ip("netns", "delete", namespace.name)


def loopback() -> Network:
    return Network(None)


@contextmanager
def networked() -> Iterator[tuple[Network, str]]:
    """Yield a network, and the reason why it cannot be cut (empty if it can).

    Call this before any other thread is started. The process stays in the new namespace afterwards.
    """
    reason = why_no_namespaces()
    if reason:
        yield loopback(), reason
        return
    _remove_stale_namespaces()
    network = Network(f"{_PREFIX}{os.getpid()}-{secrets.token_hex(2)}")
    with ExitStack() as cleanup:
        cleanup.callback(network.remove)
        _enter_new_namespace()
        _ip("link", "set", "lo", "up")
        _ip("link", "add", "name", "bridge", "address", _BRIDGE_ADDRESS, "type", "bridge")
        _ip("address", "add", f"{_BRIDGE_IP}/16", "dev", "bridge")
        _ip("link", "set", "bridge", "up")
        yield network, ""


def _enter_new_namespace() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare")


def _remove_stale_namespaces() -> None:
    for namespace in _NAMESPACE_DIRECTORY.glob(f"{_PREFIX}*-*-*"):
        pid = namespace.name.removeprefix(_PREFIX).partition("-")[0]
        if pid.isdigit() and not Path(f"/proc/{pid}").exists():
            with suppress(subprocess.SubprocessError):
                _ip("netns", "delete", namespace.name)


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True, timeout=_COMMAND_SECONDS)
