"""Tests ``master-pos-wait``, which waits until a replica has executed up to a binary log position."""

from __future__ import annotations

import httpx
import pytest

from services.model.coordinates import BinlogCoordinates
from tests.unit.api.memory_node import R1, M, MemoryNode, master, replica

_PATH = f"/api/master-pos-wait/{R1.hostname}/{R1.port}"


@pytest.fixture(autouse=True)
def healthy_cluster(node: MemoryNode) -> None:
    position = BinlogCoordinates("binlog.000009", 100)
    node.set_instances([master(M, replicas=(R1,)), replica(R1, M, exec_coordinates=position)])


async def test_a_replica_that_has_reached_the_position_is_returned(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    reply = (await http.get(f"{_PATH}/binlog.000009:100")).json()
    assert (reply["Code"], reply["Details"]["Key"]["Hostname"]) == ("OK", R1.hostname)
    assert [call[0] for call in node.calls] == ["refresh"], "the replica is refreshed first"


async def test_the_wait_times_out_if_the_position_is_not_reached(
    http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.routes.instances._WAIT_SECONDS", 0.3)
    reply = (await http.get(f"{_PATH}/binlog.000010:4")).json()
    assert reply["Code"] == "ERROR"
    assert reply["Message"].endswith("has executed only up to binlog.000009:100")


@pytest.mark.parametrize(
    ("position", "reason"),
    [("binlog.000010", "no position"), ("other.000001:4", "different log file sequences")],
)
async def test_a_position_that_cannot_be_compared_is_refused(
    http: httpx.AsyncClient, position: str, reason: str
) -> None:
    assert reason in (await http.get(f"{_PATH}/{position}")).json()["Message"]


async def test_waiting_on_a_master_is_refused(http: httpx.AsyncClient) -> None:
    path = f"/api/master-pos-wait/{M.hostname}/{M.port}/binlog.000001:4"
    assert "is not a replica" in (await http.get(path)).json()["Message"]
