"""How many probes are started, and which servers each probe polls."""

from __future__ import annotations

import pytest

from actors.probe_room import ProbeCapacity
from services.model.keys import InstanceKey

KEYS = [InstanceKey("db", port) for port in range(3301, 3341)]
TWO_CORES = ProbeCapacity.of_host(2, 24_000)


@pytest.mark.parametrize("servers", [1, 4, 8])
def test_few_servers_have_a_probe_each(servers: int) -> None:
    assignments = TWO_CORES.assignments(KEYS[:servers], 1)
    assert assignments == {f"probe:{key}": (key,) for key in KEYS[:servers]}


def test_many_servers_share_probes() -> None:
    assignments = TWO_CORES.assignments(KEYS, 1)
    assert set(assignments) == {"probe-pack:0", "probe-pack:1"}
    assert sorted(key for keys in assignments.values() for key in keys) == KEYS
    assert max(map(len, assignments.values())) <= 25


def test_no_probe_is_without_a_server() -> None:
    for servers in range(9, len(KEYS)):
        assert len(TWO_CORES.assignments(KEYS[:servers], 1)) == 2


def test_most_servers_keep_their_shared_probe_when_others_are_removed() -> None:
    before, after = (TWO_CORES.assignments(keys, 1) for keys in (KEYS, KEYS[:30]))
    stayed = [key for name, keys in after.items() for key in keys if key in before[name]]
    assert len(stayed) >= 27


def test_two_hosts_run_twice_as_many_probes() -> None:
    assert len(TWO_CORES.assignments(KEYS[:16], 2)) == 16
    assert len(TWO_CORES.assignments(KEYS, 2)) == 4


@pytest.mark.parametrize(
    ("processors", "memory", "room"),
    [
        (2, 24_000, ProbeCapacity(own=8, shared=2)),
        (64, 256_000, ProbeCapacity(own=256, shared=64)),
        (2, 1_000, ProbeCapacity(own=4, shared=2)),
        (0.5, 512, ProbeCapacity(own=1, shared=1)),
        (0.5, 256, ProbeCapacity(own=1, shared=1)),
    ],
)
def test_probe_capacity_depends_on_cpus_and_memory(
    processors: float, memory: float, room: ProbeCapacity
) -> None:
    assert ProbeCapacity.of_host(processors, memory) == room
