"""Tests the web UI's route for nodes."""

from __future__ import annotations

from dataclasses import replace

import httpx

from services.host.times import utc_now
from services.leadership.raft.status import FOLLOWER, MemberStatus
from services.model.records.recoveries import AuditEntry
from tests.unit.api.memory_node import MemoryNode


async def test_nodes_lists_raft_members_and_warns_if_quorum_is_at_risk(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    peers = ("orc-1:10008", "orc-2:10008", "orc-3:10008")
    node.raft = MemberStatus(
        bind=peers[0], advertise=peers[0], state=FOLLOWER, leader=peers[1], peers=peers, reached=peers[:2]
    )
    node.is_leader = False
    node.leader_info = replace(node.leader_info, me=peers[0], node=peers[1], term=41)
    await node.store.audit.add(
        AuditEntry(at=utc_now(), type="leader", message="orc-2:10008 acts with term 41")
    )
    found = (await http.get("/api/v2/nodes")).json()
    assert [(member["Name"], member["Acts"], member["Tone"]) for member in found["Nodes"]] == [
        ("orc-1", False, "ok"), ("orc-2", True, "ok"), ("orc-3", False, "down"),
    ]  # fmt: skip
    assert (found["ActingNode"], found["Since"] != "", found["Terms"][0]["Node"]) == ("orc-2", True, "orc-2")
    assert found["Detail"] == "orc-3 is unreachable. If one more node is lost, no leader can be elected."
