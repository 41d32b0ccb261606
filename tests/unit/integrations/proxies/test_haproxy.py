"""Responses to HAProxy's agent checks. ``test_proxies.py`` in tests/integration uses a real HAProxy."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from pathlib import Path

import pytest

from services.analysis.readers import ReaderTracker, ReadState, ReadVerdict
from services.integrations.proxies.haproxy import AgentRequestError, agent_check_response
from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import InstanceKey
from services.model.records.durability_record import DurabilityRecord, Protection
from services.node.haproxy_agent import HAProxyAgent
from tests.unit.api.app_client import memory_node
from tests.unit.api.memory_node import ALONE, R1, M, master, replica, snapshot

SILENT_FIELDS = {"last_check_outcome": CheckOutcome.SILENT}
UNREACHABLE_FIELDS = {"last_check_outcome": CheckOutcome.UNREACHABLE}
STOPPED_FIELDS = {"receiver_state": ThreadState.STOPPED}
LOGGING_FIELDS = {"log_bin_enabled": True, "log_replica_updates_enabled": True, "gtid_mode": "ON"}
PROTECTED_FIELDS = {"durability": DurabilityRecord(protection=Protection.PROTECTED)}


@pytest.mark.parametrize(
    ("outcome", "receivers", "expected"),
    [
        (CheckOutcome.REFUSED, [ThreadState.OTHER, ThreadState.STOPPED], "drain"),
        (CheckOutcome.REFUSED, [ThreadState.OTHER, ThreadState.RUNNING], ""),
        (CheckOutcome.REFUSED, [ThreadState.STOPPED], ""),
        (CheckOutcome.UNREACHABLE, [ThreadState.OTHER], ""),
        (CheckOutcome.OK, [ThreadState.OTHER], "ready up"),
    ],
)
def test_a_master_is_drained_only_if_its_port_is_closed_to_its_replicas_too(outcome, receivers, expected):
    replicas = (
        replica(InstanceKey(f"r{n}", 3306), M, receiver_state=state) for n, state in enumerate(receivers)
    )
    topology = snapshot((master(M, suggested_cluster_alias="orders", last_check_outcome=outcome), *replicas))
    assert agent_check_response(f"writer {M} orders", topology, {}, default_port=3306) == expected


def _response(line: str, of_master: dict, of_replica: dict) -> str:
    servers = (
        master(M, suggested_cluster_alias="orders", **of_master),
        replica(R1, M, **of_replica),
        master(ALONE),
    )
    topology = snapshot((*servers, replica(InstanceKey("orders-9", 3306), M)))
    return agent_check_response(line, topology, ReaderTracker().update(topology, 10), default_port=3306)


@pytest.mark.parametrize(
    ("line", "of_master", "of_replica", "expected"),
    [
        (f"writer {M} orders", {}, {}, "ready up"),
        ("writer orders-1 c-orders", {}, {}, "ready up"),
        (f"writer {M} orders", {"read_only": True}, {}, "down #read-only"),
        (f"writer {M} orders", UNREACHABLE_FIELDS, {}, ""),
        (f"writer {R1} orders", {}, {"read_only": False}, "down #not the master"),
        (f"writer {ALONE} orders", {}, {}, "down #not in the cluster"),
        (f"reader {R1} orders", {}, {}, "up"),
        (f"reader {M} orders", {}, {}, "down #the master"),
        (f"reader {R1} orders", {}, {"replication_lag_seconds": 11}, "down #lags by 11 s"),
        (f"reader {R1} orders", {}, {"is_downtimed": True}, "down #downtimed"),
        (f"reader {R1} orders", {}, STOPPED_FIELDS, "down #not replicating"),
        (f"reader {R1} orders", UNREACHABLE_FIELDS, STOPPED_FIELDS, ""),
        (f"reader {R1} orders", {}, UNREACHABLE_FIELDS, ""),
        (f"reader {R1} orders", {}, SILENT_FIELDS, "down #hung"),
        (f"reader {R1} orders", SILENT_FIELDS, SILENT_FIELDS, ""),
        (f"binlog {M} orders", UNREACHABLE_FIELDS, {}, "down #the master"),
        (f"binlog {ALONE} orders", {}, {}, "down #not a replica"),
        *(
            (f"binlog {R1} orders", of_master, LOGGING_FIELDS | of_replica, expected)
            for of_master, of_replica, expected in (
                ({}, {}, "ready up"),
                ({}, {"replication_lag_seconds": 900}, "ready up"),
                ({}, UNREACHABLE_FIELDS, ""),
                ({}, SILENT_FIELDS, "down #hung"),
                (UNREACHABLE_FIELDS, STOPPED_FIELDS, ""),
                ({}, STOPPED_FIELDS, "down #not replicating"),
                ({}, {"unverified_tables": "app.t"}, "down #has unverified tables"),
                ({}, {"sql_delay_seconds": 1}, "down #delayed"),
                ({}, {"has_replication_filters": True}, "down #filtered"),
                ({}, {"binlog_filters": "Binlog_Do_DB=app"}, "down #filtered"),
                ({}, {"log_replica_updates_enabled": False}, "down #does not log its updates"),
                ({}, {"has_skipped_transaction": True}, "down #has skipped a transaction"),
                (PROTECTED_FIELDS, {"semi_sync_replica_status": True}, "ready up"),
                (PROTECTED_FIELDS, {"semi_sync_replica_status": False}, "down #does not acknowledge commits"),
            )
        ),
    ],
)
def test_the_response_reflects_the_servers_role_and_state(
    line: str, of_master: dict, of_replica: dict, expected: str
) -> None:
    assert _response(line, of_master, of_replica) == expected


@pytest.mark.parametrize(("key", "expected"), [(R1, ""), (ALONE, "down #not in the cluster")])
def test_a_reader_keeps_its_state_while_its_verdict_has_another_cluster_id(key, expected) -> None:
    topology = snapshot((master(M, suggested_cluster_alias="orders"), replica(R1, M), master(ALONE)))
    readers = {key: ReadVerdict("c-earlier", ReadState.SERVING)}
    assert agent_check_response(f"reader {key} orders", topology, readers, default_port=3306) == expected


@pytest.mark.parametrize(
    ("line", "hint"),
    [("", "agent-send"), (f"writer {M}", "agent-send"), ("writer db:x orders", "agent-send"),
     ("writer db9 orders", "all-instances"), (f"writer {ALONE} {ALONE}", "clusters-alias")],
)  # fmt: skip
def test_the_error_for_an_invalid_request_says_how_to_fix_it(line: str, hint: str) -> None:
    with pytest.raises(AgentRequestError, match=hint):
        _response(line, {}, {})


async def test_only_the_leader_reports_a_state_and_only_for_valid_requests(tmp_path: Path) -> None:
    listening = socket.create_server(("127.0.0.1", 0))

    async def ask(line: bytes) -> bytes:
        reader, writer = await asyncio.open_connection(*listening.getsockname())
        writer.write(line)
        found = await asyncio.wait_for(reader.read(), 10)
        writer.close()
        return found

    async with memory_node(tmp_path) as node, await (agent := HAProxyAgent(node)).start(listening):
        assert [await ask(line) for line in (b"x" * 600, b"\xff\n", b"no end")] == [b"", b"\n", b"\n"]
        assert await ask(b"writer orders-1 orders\r\n") == b"ready up\n"
        node.is_leader = False
        agent.refresh()
        assert await ask(b"writer orders-1 orders\n") == b"\n"


@pytest.mark.parametrize(
    ("networks", "reply"), [([], b"ready up\n"), (["127.0.0.2"], b"ready up\n"), (["127.0.0.1"], b"")]
)
async def test_only_the_allowed_networks_are_answered_and_heard(tmp_path, networks, reply):
    listening = socket.create_server(("127.0.0.1", 0))
    async with (
        memory_node(tmp_path, HAProxyAgentAllowedNetworks=networks) as node,
        await HAProxyAgent(node).start(listening),
    ):
        reader, writer = await asyncio.open_connection(*listening.getsockname(), local_addr=("127.0.0.2", 0))
        writer.write(b"writer orders-1 orders\n")
        found = b""
        with contextlib.suppress(ConnectionResetError):
            found = await asyncio.wait_for(reader.read(), 10)
        writer.close()
        assert found == reply
        assert node.events.last_seq == (0 if reply else 1)


@pytest.mark.parametrize(
    ("of_replica", "is_only_node", "expected"),
    [
        ({}, False, "100%"),
        (STOPPED_FIELDS | {"replication_lag_seconds": 900, "is_downtimed": True}, False, "100%"),
        ({"promotion_rule": "must_not"}, False, "0%"),
        ({"sql_delay_seconds": 3600}, False, "0%"),
        ({"last_check_outcome": CheckOutcome.REFUSED}, False, "0%"),
        (UNREACHABLE_FIELDS, False, "100%"),
        (UNREACHABLE_FIELDS, True, "0%"),
        (UNREACHABLE_FIELDS | {"checked_at": 111.0}, False, "0%"),
        (UNREACHABLE_FIELDS | {"checked_at": 0.0, "seen_at": 0.0}, True, ""),
    ],
)
@pytest.mark.parametrize("named", [M, "retired:3306"])
def test_the_successors_weight_is_zero_only_if_no_replica_could_replace_the_master(
    of_replica: dict, is_only_node: bool, expected: str, named: object
) -> None:
    fields = {"seen_at": 100.0, "checked_at": 103.0} | of_replica
    topology = snapshot((master(M, suggested_cluster_alias="orders"), replica(R1, M, **fields)))
    request = f"hold successor {named} orders"
    assert (
        agent_check_response(request, topology, {}, default_port=3306, is_only_node=is_only_node) == expected
    )
