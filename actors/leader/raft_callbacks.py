"""Connects the raft member to the rest of the node.

Topology is refreshed after committed changes, and the raft leader collects the servers that other members
have discovered (see ``services.node.discovered_servers``).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

import msgspec

from actors.handles import best_effort
from actors.leader.links import LeaderLinks
from services.config import Settings
from services.leadership.raft.node import RaftNode
from services.model.keys import InstanceKey
from services.node.discovered_servers import DISCOVERED_QUERY, decode_discovered, encode_discovered
from services.node.settings_comparison import SETTINGS_QUERY, digests
from services.policies.logins import polling_login
from services.recovery.silent_master.own_view import handle_quorum_query

_REPLY_SECONDS = 2.0
_BATCH_SECONDS = 0.05
_TOPOLOGY_PARTS = frozenset({"clusters", "instances", "registrations"})
"""The parts of the store that Topology reads."""


class RaftCallbacks:
    def __init__(self, links: LeaderLinks, settings: Callable[[], Settings]) -> None:
        self._topology = links.topology
        self._send = links.send
        self._settings = settings
        self._catching_up = False

    async def prepare(self) -> None:
        """Make Topology read the changes of earlier terms before this node starts working as leader."""
        await best_effort(self._topology.synchronise())

    def applied(self, part: str) -> None:
        """Schedule a Topology refresh after a change to ``part`` of the store was committed by any node."""
        if part in _TOPOLOGY_PARTS and not self._catching_up:
            self._catching_up = True
            self._send(self._catch_up())

    async def _catch_up(self) -> None:
        await asyncio.sleep(_BATCH_SECONDS)
        self._catching_up = False
        await self._topology.synchronise()

    async def answer(self, question: bytes) -> bytes:
        """Reply to another member's query. If this raises ValueError or NodeError, no reply is sent."""
        if question == DISCOVERED_QUERY:
            return encode_discovered(await self._topology.found_here())
        if question == SETTINGS_QUERY:
            return msgspec.json.encode(digests(self._settings()))
        return await handle_quorum_query(polling_login(self._settings()), question)

    async def collect_discovered(self, node: RaftNode) -> None:
        """Add the servers that only other members know to Topology, which then commits them through raft."""
        discovered: set[InstanceKey] = set()

        def handle_reply(_member: str, answer: bytes) -> bool:
            with contextlib.suppress(ValueError):  # treat a malformed reply as no reply
                discovered.update(decode_discovered(answer))
            return False

        await node.query(DISCOVERED_QUERY, seconds=_REPLY_SECONDS, on_reply=handle_reply)
        if discovered:
            await best_effort(self._topology.learn(sorted(discovered)))
