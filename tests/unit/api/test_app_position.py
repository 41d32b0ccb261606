"""Waiting until a replica has executed its source's binary log up to a place."""

from __future__ import annotations

import httpx
import pytest

from services.model.coordinates import BinlogCoordinates
from tests.unit.api.memory_node import R1, M, MemoryNode, master, replica

_PATH = f"/api/master-pos-wait/{R1.hostname}/{R1.port}"


@pytest.fixture(autouse=True)
def working(node: MemoryNode) -> None:
    place = BinlogCoordinates("binlog.000009", 100)
    node.show([master(M, replicas=(R1,)), replica(R1, M, exec_coordinates=place)])


async def test_a_replica_that_has_come_so_far_is_shown(node: MemoryNode, http: httpx.AsyncClient) -> None:
    reply = (await http.get(f"{_PATH}/binlog.000009:100")).json()
    assert (reply["Code"], reply["Details"]["Key"]["Hostname"]) == ("OK", R1.hostname)
    assert [done[0] for done in node.done] == ["refresh"], "it is read anew"


async def test_one_that_does_not_come_so_far_is_an_error(
    http: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("api.routes.instances._WAIT_SECONDS", 0.3)
    reply = (await http.get(f"{_PATH}/binlog.000010:4")).json()
    assert reply["Code"] == "ERROR"
    assert reply["Message"].endswith("has executed only up to binlog.000009:100")


@pytest.mark.parametrize(
    ("place", "reason"),
    [("binlog.000010", "no position"), ("other.000001:4", "different log file sequences")],
)
async def test_a_place_that_cannot_be_compared_is_refused(
    http: httpx.AsyncClient, place: str, reason: str
) -> None:
    assert reason in (await http.get(f"{_PATH}/{place}")).json()["Message"]


async def test_a_master_executes_no_binary_log_of_another(http: httpx.AsyncClient) -> None:
    path = f"/api/master-pos-wait/{M.hostname}/{M.port}/binlog.000001:4"
    assert "is not a replica" in (await http.get(path)).json()["Message"]
