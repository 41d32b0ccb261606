"""What this node's raft member needs of the rest of the node: Topology follows what was agreed on, and the
acting member learns which servers the others discovered (``services.monitoring.discovered_servers``)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from actors.handles import best_effort
from actors.leader.links import LeaderLinks
from services.config import Settings
from services.leadership.raft.node import RaftNode
from services.model.keys import InstanceKey
from services.monitoring.discovered_servers import DISCOVERED_QUERY, decode_discovered, encode_discovered
from services.policies.polling import login
from services.recovery.silent_master.own_view import answer_with

__all__ = ["RaftCallbacks"]

_ANSWER_SECONDS = 2.0
_GATHER_SECONDS = 0.05
_SHOWN_PARTS = frozenset({"clusters", "instances", "registrations"})
"""What Topology reads of the store."""


class RaftCallbacks:
    def __init__(self, links: LeaderLinks, settings: Callable[[], Settings]) -> None:
        self._topology = links.topology
        self._send = links.send
        self._settings = settings
        self._catching_up = False

    async def prepare(self) -> None:
        """Before this node acts, its Topology reads what earlier terms have changed."""
        await best_effort(self._topology.synchronise())

    def applied(self, part: str) -> None:
        """A change of this part of the store was agreed on, of this node or another."""
        if part in _SHOWN_PARTS and not self._catching_up:
            self._catching_up = True
            self._send(self._catch_up())

    async def _catch_up(self) -> None:
        await asyncio.sleep(_GATHER_SECONDS)
        self._catching_up = False
        await self._topology.synchronise()

    async def answer(self, question: bytes) -> bytes:
        """This member's answer to another's question. Raises ValueError or NodeError: then there is none."""
        if question == DISCOVERED_QUERY:
            return encode_discovered(await self._topology.found_here())
        return await answer_with(login(self._settings()), question)

    async def learn_found(self, node: RaftNode) -> None:
        """Query all other members for servers that only they know, and have Topology add them, which has them
        agreed on."""
        found: set[InstanceKey] = set()

        def received(_member: str, answer: bytes) -> bool:
            with contextlib.suppress(ValueError):  # as if it had not answered
                found.update(decode_discovered(answer))
            return False

        await node.query(DISCOVERED_QUERY, seconds=_ANSWER_SECONDS, on_reply=received)
        if found:
            await best_effort(self._topology.learn(sorted(found)))
