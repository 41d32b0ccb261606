"""In raft: the query for servers that a member has discovered and that are not agreed on, and its answer.

Only the acting member can propose servers for the log. Without this query, a server that was registered with
another member, or that only that one has discovered, would be polled by that member alone.
"""

from __future__ import annotations

import json
from collections.abc import Iterable

from services.model.keys import InstanceKey

__all__ = ["DISCOVERED_QUERY", "decode_discovered", "encode_discovered"]

DISCOVERED_QUERY = json.dumps({"ask": "found"}).encode()

_CHARACTERS_MAX = 12_000  # limit of an answer; what does not fit follows in the next one
_HOST_MAX = 255
_PORT_MAX = 65535


def encode_discovered(keys: Iterable[InstanceKey]) -> bytes:
    """As many of them as fit."""
    servers: list[list[str | int]] = []
    room = _CHARACTERS_MAX
    for key in sorted(keys):
        room -= len(json.dumps([key.hostname, key.port])) + 2
        if room < 0:
            break
        servers.append([key.hostname, key.port])
    return json.dumps(servers).encode()


def decode_discovered(answer: bytes) -> tuple[InstanceKey, ...]:
    """Raises ValueError if it is no such answer."""
    servers = json.loads(answer)
    return tuple(_key(one) for one in (servers if isinstance(servers, list) else [servers]))


def _key(server: object) -> InstanceKey:
    match server:
        case [str(host), int(port)] if 0 < len(host) <= _HOST_MAX and 0 < port <= _PORT_MAX:
            return InstanceKey(host, port)
    raise ValueError(f"not a server: {str(server)[:60]}")
