"""A move is checked against the replica's new source, not its current one."""

from __future__ import annotations

from dataclasses import replace

from services.planning.compatibility import ReplicationPolicy
from services.planning.plan import Plan, Refusal
from services.planning.relocation.moves import MoveRequest, plan_move
from tests.unit.planning.builders import key, master, replica


def test_move_up_to_a_master_of_a_newer_version_is_refused() -> None:
    """The replica's current source has the same version as the replica, and would pass the check."""
    top, source, leaf = master(), replica("a"), replica("c", master_key=key("a"))
    request = MoveRequest("move-up", leaf.key)
    assert isinstance(plan_move(request, [top, source, leaf], ReplicationPolicy()), Plan)
    refusal = plan_move(request, [replace(top, version="10.0.1"), source, leaf], ReplicationPolicy())
    assert isinstance(refusal, Refusal)
    assert f"{leaf.key} cannot replicate from {top.key}. Reason: " in refusal.reason
    assert "which is lower than" in refusal.reason
