"""Tests the web UI's route for relocation targets."""

from __future__ import annotations

from dataclasses import replace

import httpx

from tests.unit.api.memory_node import R2, MemoryNode, fleet


async def test_an_ineligible_relocation_target_has_a_reason(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    master, healthy, older = fleet()[:3]
    node.set_instances([master, healthy, replace(older, version="8.0.42", is_downtimed=False)])
    found = (await http.get(f"/api/v2/targets/{R2.hostname}/{R2.port}")).json()["Targets"]
    actions = {
        target["InstanceKey"]["Hostname"].partition(".")[0]: (target["Act"], target["Reason"])
        for target in found
    }
    assert actions["orders-2"][0] == "no"
    assert "orders-3:3307 has version 8.0.42, which is lower than 8.4.6 on orders-2" in actions["orders-2"][1]
