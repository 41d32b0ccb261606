"""The simulated servers of a fleet: their addresses, names and clusters."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

ROLES = ("master", "replica", "stopped")
"""``stopped`` is a replica whose applier was stopped."""
_FIRST_NETWORK = 16
_PER_NETWORK = 250


@dataclass(frozen=True, slots=True)
class Identity:
    """The values that distinguish a server from others of its flavour and role."""

    host: str
    port: int
    hostname: str
    server_id: int
    uuid: str

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(slots=True)
class Cluster:
    """A master and its replicas, of one flavour. ``gone`` holds the replicas that it no longer lists."""

    flavour: str
    master: Identity
    replicas: Sequence[Identity]
    gone: set[Identity] = field(default_factory=set)

    @property
    def servers(self) -> tuple[Identity, ...]:
        return (self.master, *self.replicas)


def clusters(number: int, size: int, port: int, flavours: Sequence[str]) -> Iterator[Cluster]:
    """Yield clusters whose servers share one port, each at its own address in 127.0.0.0/8."""
    for cluster in range(number):
        network, place = divmod(cluster, _PER_NETWORK)
        servers = [
            Identity(
                host=f"127.{_FIRST_NETWORK + network}.{place + 1}.{index + 1}",
                port=port,
                hostname=f"db-{cluster}-{index}",
                server_id=1_000_000 + 1000 * cluster + index,
                uuid=str(uuid.uuid5(uuid.NAMESPACE_DNS, f"db-{cluster}-{index}")),
            )
            for index in range(size)
        ]
        yield Cluster(flavours[cluster % len(flavours)], servers[0], servers[1:])
