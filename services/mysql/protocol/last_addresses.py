"""Remembers the IP address at which this process last knew each server, for when its name stops resolving."""

from __future__ import annotations

from typing import NamedTuple

from services.model.instance import Instance
from services.model.keys import InstanceKey

_MAX_SERVERS = 50_000


class LastAddress(NamedTuple):
    """An address, and the values that tell the server from another one that has reused the address."""

    address: str
    hostname: str
    server_id: int

    @classmethod
    def of(cls, server: Instance) -> LastAddress:
        return cls(server.ip_address, server.reported_hostname, server.server_id)


_known: dict[InstanceKey, LastAddress] = {}


def last_address(key: InstanceKey) -> LastAddress | None:
    return _known.get(key)


def remember_server(server: Instance) -> None:
    if server.ip_address:
        remember_address(server.key, LastAddress.of(server))


def remember_address(key: InstanceKey, address: LastAddress) -> None:
    _known[key] = address
    if len(_known) > _MAX_SERVERS:
        del _known[next(iter(_known))]
