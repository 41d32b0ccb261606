"""Equivalent coordinates: positions in different binary logs at which the same transactions end."""

from __future__ import annotations

from services.model.coordinates import BinlogCoordinates
from services.model.instance import Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.equivalent_places import equivalent_coordinates


def _replica(name: str, executed: int, ends: int, state: ThreadState = ThreadState.STOPPED) -> Instance:
    return Instance(
        key=InstanceKey(name, 1),
        master_key=InstanceKey("m", 1),
        applier_state=state,
        exec_coordinates=BinlogCoordinates("m.000001", executed),
        self_coordinates=BinlogCoordinates(f"{name}.000001", ends),
        log_bin_enabled=True,
        log_replica_updates_enabled=True,
        is_last_check_valid=True,
    )


def test_stopped_replicas_yield_equivalent_coordinates() -> None:
    servers = [
        _replica("a", 100, 7),
        _replica("b", 100, 8),
        _replica("c", 200, 9),
        _replica("d", 100, 10, ThreadState.RUNNING),
    ]
    in_a = InstanceKey("a", 1), BinlogCoordinates("a.000001", 7)
    in_b = InstanceKey("b", 1), BinlogCoordinates("b.000001", 8)
    in_m = InstanceKey("m", 1), BinlogCoordinates("m.000001", 100)
    assert set(equivalent_coordinates(servers, in_m)) == {in_a, in_b}
    assert set(equivalent_coordinates(servers, in_a)) == {in_m, in_b}
    assert equivalent_coordinates(servers, (in_m[0], BinlogCoordinates("m.000001", 101))) == ()
