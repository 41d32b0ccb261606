"""The route that plans a rolling restart."""

import pytest

from services.model.coordinates import BinlogCoordinates
from tests.unit.analysis.verdicts import ACKS
from tests.unit.api.memory_node import NOW, R1, R2, M, master, replica, snapshot
from tests.unit.planning.builders import LOSSLESS, transactions


def cluster_after_one_write(*, is_received):
    end, executed = BinlogCoordinates("binlog.000002", 900), transactions("m:1")
    current = {"read_coordinates": end, "executed_gtid_set": executed, "received_at": NOW}
    writer = master(M, replicas=(R1, R2), **LOSSLESS, self_coordinates=end, executed_gtid_set=executed)
    other = replica(R2, M, **ACKS, **current if is_received else {"received_at": NOW - 60})
    return snapshot([writer, replica(R1, M, **ACKS, **current), other])


@pytest.mark.parametrize("is_stalled", [False, True])
async def test_a_replica_counts_as_stalled_only_after_a_second_poll(http, node, monkeypatch, is_stalled):
    polls = [cluster_after_one_write(is_received=is_received) for is_received in (False, not is_stalled)]

    async def poll(_key, _others):
        node.topology = polls.pop(0)

    monkeypatch.setattr(node, "poll", poll)
    reply = await http.get(f"/api/v2/clusters/{M}/rolling-restart")

    assert (reply.status_code, polls) == (200, [])
    assert ("does not keep up" in reply.text) is is_stalled
