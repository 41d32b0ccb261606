"""Which servers the Leader keeps a spare connection to."""

from unittest.mock import AsyncMock

import pytest

from actors.topology import standby_replicas
from services.model.topology.tree import TreePolicy, derive
from tests.unit.api.memory_node import M, master, settings


@pytest.mark.parametrize(("seconds_ago", "is_kept"), [(0, True), (900, False)])
async def test_the_connection_to_a_returned_server_is_kept_for_clearing_its_host_cache(
    monkeypatch, seconds_ago, is_kept
):
    leader = AsyncMock()
    monkeypatch.setattr(standby_replicas, "LeaderClient", lambda: leader)
    old = master(M, checked_at=1000.0, returned_at=1000.0 - seconds_ago, uptime_seconds=5000)
    topology = derive([old], [], TreePolicy(), 1000.0)
    await standby_replicas.StandbyReplicas().send(topology, settings(DurabilityPolicy="lossless"))
    assert [call.args for call in leader.stand_by.await_args_list] == [((), (M,))] * is_kept
