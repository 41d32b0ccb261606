"""Tests the read-only routes for replication rules."""

from __future__ import annotations

from dataclasses import replace

import httpx

from services.model.channel import Channel
from services.model.instance import ThreadState
from services.model.request_errors import RefusedError
from tests.unit.api.app_client import error_of, get_json
from tests.unit.api.memory_node import R1, R2, M, MemoryNode, fleet

PAIR = "orders-2.example.com/3306/orders-1.example.com/3306"


async def test_can_replicate_from_checks_the_pair_and_optionally_gtid(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.set_instances([*fleet()[:1], replace(fleet()[1], server_id=2, server_uuid="b"), *fleet()[2:]])
    source = {"Hostname": M.hostname, "Port": M.port}
    for form in ("can-replicate-from", "can-replicate-from-gtid"):
        assert await get_json(http, f"{form}/{PAIR}") == {"Code": "OK", "Message": "true", "Details": source}
        assert "Cannot read instance: nobody:1" in await error_of(http, f"{form}/nobody/1/orders-1/3306")
        assert "from itself" in await error_of(http, f"{form}/orders-1/3306/orders-1/3306")
    node.set_instances(
        [*fleet()[:1], replace(fleet()[1], server_id=2, server_uuid="b", using_oracle_gtid=False)]
    )
    assert (await get_json(http, f"can-replicate-from/{PAIR}"))["Message"] == "true"
    assert (await get_json(http, f"can-replicate-from-gtid/{PAIR}"))["Message"] == "false"
    message = await error_of(http, "can-replicate-from-gtid/orders-1/3306/orders-2/3306")
    assert message.endswith("not GTID compatible or not using GTID"), "the first is a master"


async def test_restart_replica_statements_wrap_the_query_in_stop_and_start(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    path = "restart-replica-statements/orders-2/3306?q=do%201;"
    statements = ["STOP REPLICA IO_THREAD;", "STOP REPLICA SQL_THREAD;", "do 1;"]
    statements += ["START REPLICA SQL_THREAD;", "START REPLICA IO_THREAD;"]
    assert (await get_json(http, path))["Details"] == statements
    assert (await get_json(http, path.replace("replica", "slave")))["Details"] == statements
    node.set_instances(
        [fleet()[0], replace(fleet()[1], receiver_state=ThreadState.STOPPED, version="5.7.44")]
    )
    assert (await get_json(http, path))["Details"] == [
        statements[1].replace("REPLICA", "SLAVE"),
        "do 1;",
        "START SLAVE SQL_THREAD;",
    ]
    several = (Channel(name="east"), Channel(name="west"))
    node.set_instances([fleet()[0], replace(fleet()[1], channels=several, channel_name="west")])
    assert (await get_json(http, path))["Details"][0] == "STOP REPLICA IO_THREAD FOR CHANNEL 'west';"
    node.set_instances([fleet()[0], replace(fleet()[1], channel_name="it's")])
    assert "cannot be quoted" in await error_of(http, path)
    assert "is not a replica" in await error_of(http, "restart-replica-statements/orders-1/3306?q=x")


async def test_errant_transactions_are_located_on_the_server(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    node.errant_in = ("binlog.000002", "binlog.000003")
    assert (await get_json(http, "locate-gtid-errant/orders-2/3306"))["Details"] == list(node.errant_in)
    assert node.calls == [("locate-errant", R1)]
    node.fails_with = RefusedError("no errant-gtid")
    assert await error_of(http, "locate-gtid-errant/orders-2/3306") == "no errant-gtid"
    assert "Cannot read instance" in await error_of(http, "locate-gtid-errant/nobody/1")


async def test_cluster_osc_replicas_lists_the_control_replicas(http: httpx.AsyncClient) -> None:
    for form in ("cluster-osc-replicas", "cluster-osc-slaves"):
        found = await get_json(http, f"{form}/orders")
        assert [server["Key"]["Hostname"] for server in found] == [R1.hostname, R2.hostname]
    assert "by hint" in await error_of(http, "cluster-osc-replicas/nobody")
