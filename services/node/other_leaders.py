"""Detects a second leader on a shared store, for example when replication between its servers breaks."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from services.config import Settings
from services.leadership.forwarding.client import Target, request_challenge
from services.leadership.forwarding.tls import peer_tls_context
from services.model.request_errors import NodeError
from services.store.nodes import NodeRow

_ASK_SECONDS = 1.0
_ASKED_MAX = 16


class SecondLeaderDetector:
    """Keeps a warning for each node that claimed the leadership twice in a row while this node was leader."""

    def __init__(self) -> None:
        self.warnings: tuple[str, ...] = ()
        self._before: frozenset[str] = frozenset()

    async def ask(self, silent: Sequence[NodeRow], settings: Settings) -> None:
        """Ask the ``silent`` nodes, whose heartbeats are missing from the store, whether they are leader."""
        asked = silent[:_ASKED_MAX]
        answers = await asyncio.gather(*(_claims_leadership(row, settings) for row in asked))
        leading = [row for row, leads in zip(asked, answers, strict=True) if leads]
        self.warnings = tuple(
            f"there are two leaders: {row.host} ({row.uri}) is also leader, on the store {row.backend}; "
            "restore replication between the backend's servers, or point all nodes at one of them"
            for row in leading
            if row.node_id in self._before
        )
        self._before = frozenset(row.node_id for row in leading)


async def _claims_leadership(row: NodeRow, settings: Settings) -> bool:
    try:
        target = Target(
            node=row.node_id,
            uri=row.uri.rstrip("/"),
            prefix=settings.URLPrefix,
            tls=peer_tls_context(settings),
        )
        return (await request_challenge(target, timeout=_ASK_SECONDS)).is_leader
    except NodeError, OSError:
        return False
