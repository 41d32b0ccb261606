"""Settings and steps for tests in which a `LiveNode` repairs a topology."""

from __future__ import annotations

from typing import Any

from tests.support.changes.replica_moves import Moves
from tests.support.nodes.live_node import LiveNode


async def wait_for_recoveries(node: LiveNode, times: int = 1) -> None:
    """Wait until ``times`` recoveries have ended."""
    ended = 0

    async def count_ended() -> None:
        nonlocal ended
        ended = sum(bool(recovery.recovery_end_timestamp) for recovery in await node.recoveries())

    def have_ended() -> bool:
        node._spawn(count_ended())
        return ended >= times

    await node.until(have_ended, 40)


def source_names(moves: Moves, *names: str) -> list[str]:
    sources = dict(link.split(">") for link in moves.tree().split())
    return [sources[name] for name in names]


SETTINGS: dict[str, Any] = {
    "RecoverIntermediateMasterClusterFilters": ["*"],
    "RecoveryPeriodBlockSeconds": 600,
}
