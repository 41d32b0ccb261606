"""Notices a second leader on a shared store, as when the servers of a pair stop replicating."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from services.config import Settings
from services.leadership.forwarding.client import Target, request_challenge
from services.leadership.forwarding.tls import tls_of_nodes
from services.model.request_errors import NodeError
from services.store.nodes import NodeRow

__all__ = ["OtherLeaders"]

_ASK_SECONDS = 1.0
_ASKED_MAX = 16


class OtherLeaders:
    """``warnings`` names the nodes that said twice in a row that they lead, while this node led too."""

    def __init__(self) -> None:
        self.warnings: tuple[str, ...] = ()
        self._before: frozenset[str] = frozenset()

    async def ask(self, silent: Sequence[NodeRow], settings: Settings) -> None:
        """``silent`` are the nodes whose heartbeat no longer reaches this node's store."""
        asked = silent[:_ASKED_MAX]
        answers = await asyncio.gather(*(_leads(row, settings) for row in asked))
        leading = [row for row, leads in zip(asked, answers, strict=True) if leads]
        self.warnings = tuple(
            f"there are two leaders: {row.host} ({row.uri}) leads too, on the store {row.backend}; restore "
            "replication between the backend's servers, or point all nodes at one of them"
            for row in leading
            if row.node_id in self._before
        )
        self._before = frozenset(row.node_id for row in leading)


async def _leads(row: NodeRow, settings: Settings) -> bool:
    try:
        target = Target(
            node=row.node_id, uri=row.uri.rstrip("/"), prefix=settings.URLPrefix, tls=tls_of_nodes(settings)
        )
        return (await request_challenge(target, timeout=_ASK_SECONDS)).acts
    except (NodeError, OSError):
        return False
