"""The raft query that asks a member for the servers it has discovered but that are not yet in the log.

Only the leader can propose servers. Without this query, a server that was registered with or discovered by a
follower would be polled by that follower alone.
"""

from __future__ import annotations

import json
from collections.abc import Iterable

from services.model.keys import InstanceKey

DISCOVERED_QUERY = json.dumps({"ask": "found"}).encode()

_CHARACTERS_MAX = 12_000  # size limit of a reply; remaining servers go in the next reply
_HOST_MAX = 255
_PORT_MAX = 65535


def encode_discovered(keys: Iterable[InstanceKey]) -> bytes:
    """Encode as many servers as fit in one reply."""
    servers: list[list[str | int]] = []
    room = _CHARACTERS_MAX
    for key in sorted(keys):
        room -= len(json.dumps([key.hostname, key.port])) + 2
        if room < 0:
            break
        servers.append([key.hostname, key.port])
    return json.dumps(servers).encode()


def decode_discovered(answer: bytes) -> tuple[InstanceKey, ...]:
    """Decode the servers in a reply. Raises ValueError if the reply is malformed."""
    servers = json.loads(answer)
    return tuple(_parse_key(server) for server in (servers if isinstance(servers, list) else [servers]))


def _parse_key(server: object) -> InstanceKey:
    match server:
        case [str(host), int(port)] if 0 < len(host) <= _HOST_MAX and 0 < port <= _PORT_MAX:
            return InstanceKey(host, port)
    raise ValueError(f"invalid server address: {str(server)[:60]}")
