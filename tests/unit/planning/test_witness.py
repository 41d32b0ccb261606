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
    """Build a master that has two semi-sync replicas and waits for one of them, with no timeout."""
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


def usable_witnesses(master: Instance, *replicas: Instance) -> str:
    return "".join(
        witness.replica.key.hostname for witness in choose_witnesses(master, replicas) if not witness.obstacle
    )


ACKNOWLEDGES = {"semi_sync_replica_enabled": True, "semi_sync_replica_status": True}


def test_every_replica_is_a_witness_and_the_least_important_goes_first() -> None:
    replicas = (replica("a", promotion_rule="must_not"), replica("b"), replica("c", promotion_rule="prefer"))
    assert usable_witnesses(master(), *replicas) == "abc"
    assert usable_witnesses(semi_sync(), replica("a"), replica("b", **ACKNOWLEDGES)) == "ab"
    assert usable_witnesses(master(), replica("a"), replica("b", receiver_state=ThreadState.OTHER)) == "ab"


def test_unreachable_and_stopped_replicas_are_not_witnesses() -> None:
    replicas = (replica("a", receiver_state=ThreadState.STOPPED), replica("b", is_last_check_valid=False))
    assert choose_witnesses(master(), replicas) == ()


@pytest.mark.parametrize("timeout", [10_000, LOSSLESS_MS])
def test_the_only_semi_sync_replica_is_a_witness(timeout: int) -> None:
    alone = semi_sync(semi_sync_master_clients=1, semi_sync_master_timeout_ms=timeout)
    assert usable_witnesses(alone, replica("a", **ACKNOWLEDGES)) == "a"


@pytest.mark.parametrize(("count", "expected"), [(1, "b"), (2, "")])
def test_a_master_that_would_fall_back_to_async_keeps_enough_semi_sync_replicas(
    count: int, expected: str
) -> None:
    eager = semi_sync(semi_sync_master_wait_count=count, semi_sync_master_wait_no_replica=False)
    assert usable_witnesses(eager, replica("a", **ACKNOWLEDGES), replica("b", **ACKNOWLEDGES)) == expected


def test_a_mariadb_witness_needs_a_running_sql_thread() -> None:
    """On MariaDB, starting replication while both threads are stopped discards the relay log."""
    stopped = replica("b", version="10.11.6-MariaDB", applier_state=ThreadState.STOPPED)
    assert usable_witnesses(master(), stopped, replica("a", version="10.11.6-MariaDB")) == "a"
    assert usable_witnesses(master(), replica("c", applier_state=ThreadState.STOPPED)) == "c"
