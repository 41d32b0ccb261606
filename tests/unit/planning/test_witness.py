"""The choice of the witness that tests whether a master hangs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.planning.failover.witness import choose_witnesses

LOSSLESS_MS = 2**63


def key(name: str) -> InstanceKey:
    return InstanceKey(name, 3306)


def master(**facts: object) -> Instance:
    silent = Instance(key=key("m"), seen_at=10.0, last_check_outcome=CheckOutcome.SILENT)
    return replace(silent, **facts)  # type: ignore[arg-type]


def semi_sync(**facts: object) -> Instance:
    """Two acknowledge, one is waited for, for ever."""
    return master(
        **{
            "semi_sync_master_enabled": True,
            "semi_sync_master_status": True,
            "semi_sync_master_clients": 2,
            "semi_sync_master_wait_count": 1,
            "semi_sync_master_timeout_ms": LOSSLESS_MS,
            **facts,
        }
    )


def replica(name: str, **facts: object) -> Instance:
    healthy = Instance(
        key=key(name),
        version="9.7.4",
        master_key=key("m"),
        receiver_state=ThreadState.RUNNING,
        applier_state=ThreadState.RUNNING,
        checked_at=11.0,
        is_last_check_valid=True,
    )
    return replace(healthy, **facts)  # type: ignore[arg-type]


def restarted(master: Instance, *replicas: Instance) -> str:
    return "".join(one.replica.key.hostname for one in choose_witnesses(master, replicas) if not one.obstacle)


ACKNOWLEDGES = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}


def test_every_replica_is_a_witness_and_the_least_important_goes_first() -> None:
    replicas = (replica("a", promotion_rule="must_not"), replica("b"), replica("c", promotion_rule="prefer"))
    assert restarted(master(), *replicas) == "abc"
    assert restarted(semi_sync(), replica("a"), replica("b", **ACKNOWLEDGES)) == "ab"
    assert restarted(master(), replica("a"), replica("b", receiver_state=ThreadState.OTHER)) == "ab"


def test_unreachable_and_stopped_replicas_are_no_witnesses() -> None:
    replicas = (replica("a", receiver_state=ThreadState.STOPPED), replica("b", is_last_check_valid=False))
    assert choose_witnesses(master(), replicas) == ()


@pytest.mark.parametrize("timeout", [10_000, LOSSLESS_MS])
def test_the_only_semi_sync_replica_is_a_witness(timeout: int) -> None:
    alone = semi_sync(semi_sync_master_clients=1, semi_sync_master_timeout_ms=timeout)
    assert restarted(alone, replica("a", **ACKNOWLEDGES)) == "a"


@pytest.mark.parametrize(("count", "expected"), [(1, "b"), (2, "")])
def test_a_master_that_would_fall_back_keeps_enough_replicas(count: int, expected: str) -> None:
    eager = semi_sync(semi_sync_master_wait_count=count, semi_sync_master_wait_no_replica=False)
    assert restarted(eager, replica("a", **ACKNOWLEDGES), replica("b", **ACKNOWLEDGES)) == expected


def test_on_mariadb_only_one_whose_applier_runs() -> None:
    """A START while both threads are stopped discards the relay log."""
    stopped = replica("b", version="10.11.6-MariaDB", applier_state=ThreadState.STOPPED)
    assert restarted(master(), stopped, replica("a", version="10.11.6-MariaDB")) == "a"
    assert restarted(master(), replica("c", applier_state=ThreadState.STOPPED)) == "c"
