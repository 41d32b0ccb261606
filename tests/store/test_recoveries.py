"""A cluster has one recovery at a time, and a completed failover blocks the next for a while."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace

import pytest
from sqlalchemy import insert
from sqlalchemy.exc import IntegrityError

from services.host.times import add_seconds
from services.model.keys import NO_KEY
from services.model.records.recoveries import Recovery
from services.store.backend import Backend
from services.store.errors import (
    ClusterBlockedError,
    ClusterBusyError,
    StaleTermError,
    StoreUnavailableError,
    UnknownRecoveryError,
)
from services.store.recoveries import RecoveryFilter, RecoveryOutcome
from services.store.schema import LEASE, RECOVERIES
from services.store.store import Store
from tests.store.samples import (
    MASTER,
    OTHER,
    REPLICA,
    T0,
    detection,
    entry,
    recovery,
    start_python_process,
)
from tests.support.backends.stores import encode_backend

HOUR = 3600
PROMOTED = RecoveryOutcome(
    is_successful=True,
    successor_key=REPLICA,
    successor_alias="r",
    lost_replicas=(OTHER,),
    participating_instance_keys=(MASTER, REPLICA),
    all_errors=("one", 'two "quoted"'),
)
FAILED = RecoveryOutcome(is_successful=False, all_errors=("no candidate",))


def after(seconds: float) -> str:
    return add_seconds(T0, seconds)


async def resolve(
    store: Store, uid: str = "1:a", outcome: RecoveryOutcome = PROMOTED, *, at: str = T0
) -> Recovery:
    return await store.recoveries.resolve(uid, outcome, at=at, term=1, block_seconds=HOUR)


async def ack(store: Store, which: RecoveryFilter, at: str = T0) -> int:
    return await store.recoveries.acknowledge(which, owner="me", comment="seen", at=at)


# --- one at a time ---------------------------------------------------------------------------------


async def test_all_fields_of_a_recovery_survive_a_restart(backend: Backend) -> None:
    store = await Store.open(backend)
    registered = await store.recoveries.begin(recovery())
    assert registered == replace(recovery(), id=registered.id, is_active=True)
    assert registered.id > 0
    resolved = await resolve(store, at=after(5))
    await store.close()

    store = await Store.open(backend)
    assert await store.recoveries.page(now=after(6)) == (resolved,)
    assert resolved == replace(
        registered,
        recovery_end_timestamp=after(5),
        is_successful=True,
        successor_key=REPLICA,
        successor_alias="r",
        lost_replicas=(OTHER,),
        participating_instance_keys=(MASTER, REPLICA),
        all_errors=("one", 'two "quoted"'),
        blocked_until=after(5 + HOUR),
    )
    await store.close()


@pytest.mark.parametrize("automatic", [True, False])
async def test_a_second_recovery_of_a_cluster_is_refused_while_the_first_runs(
    store: Store, automatic: bool
) -> None:
    running = await store.recoveries.begin(recovery("1:a"))
    for failed in (MASTER, REPLICA):
        with pytest.raises(ClusterBusyError, match=f"running recovery: id {running.id}, uid 1:a") as refusal:
            second = recovery("2:b", about=entry(failed=failed))
            await store.recoveries.begin(second, automatic=automatic)
        assert refusal.value.running == running


async def test_different_clusters_can_be_recovered_concurrently(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await store.recoveries.begin(recovery("2:b", about=entry(cluster_id="c2")))


async def test_a_unique_key_enforces_one_running_recovery_per_cluster(store: Store) -> None:
    """A check before the insert would race with a transaction on another database server."""
    await store.recoveries.begin(recovery("1:a"))
    row = await store.database.read(lambda c: dict(c.execute(RECOVERIES.select()).mappings().one()))
    del row["id"]
    row["uid"] = "2:b"
    with pytest.raises(StoreUnavailableError) as refusal:
        await store.database.write(lambda c: c.execute(insert(RECOVERIES).values(row)))
    assert isinstance(refusal.value.__cause__, IntegrityError)


async def test_a_cluster_without_an_id_cannot_be_locked(store: Store) -> None:
    with pytest.raises(ValueError, match="has no cluster id"):
        await store.recoveries.begin(recovery(about=entry(cluster_id="")))


async def test_beginning_a_recovery_is_idempotent_for_the_same_uid(store: Store) -> None:
    """After a timeout, the caller does not know whether it has locked the cluster, so it retries."""
    first = await store.recoveries.begin(recovery("1:a"))
    assert await store.recoveries.begin(recovery("1:a")) == first


REGISTER_AT_A_SIGNAL = """
    import asyncio, sys
    from services.store.errors import ClusterBusyError
    from services.store.store import Store
    from tests.support.backends.stores import decode_backend
    from tests.store.samples import entry, recovery

    async def main():
        store = await Store.open(decode_backend(sys.argv[1]))
        print("ready", flush=True)
        sys.stdin.readline()
        won = 0
        for n in range(20):
            try:
                await store.recoveries.begin(
                    recovery(f"{n}:{sys.argv[2]}", about=entry(cluster_id=f"c{n}"))
                )
                won += 1
            except ClusterBusyError:
                pass
        await store.close()
        print(won)

    asyncio.run(main())
"""


async def test_only_one_of_several_concurrent_processes_locks_each_cluster(
    backend: Backend, store: Store
) -> None:
    processes = [start_python_process(REGISTER_AT_A_SIGNAL, encode_backend(backend), name) for name in "xyz"]
    assert [process.stdout.readline() for process in processes if process.stdout] == ["ready\n"] * 3
    for process in processes:
        assert process.stdin is not None
        process.stdin.write("\n")
        process.stdin.flush()
    ended = await asyncio.gather(*(asyncio.to_thread(p.communicate, None, 60) for p in processes))
    assert sum(int(out) for out, _ in ended) == 20, ended
    running = await store.journal.open_recoveries()
    assert sorted(unfinished.recovery.analysis_entry.cluster_id for unfinished in running) == sorted(
        f"c{n}" for n in range(20)
    )


# --- blocking after a recovery ---------------------------------------------------------------------


async def test_a_promotion_blocks_its_cluster_for_a_period_from_the_recoverys_end(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a", at=T0))
    ended = await resolve(store, at=after(1000))
    again = entry(failed=REPLICA, cluster_name="r.example:3306")
    with pytest.raises(ClusterBlockedError, match=f"until {after(1000 + HOUR)}.*acknowledge") as refusal:
        await store.recoveries.begin(recovery("2:b", about=again, at=after(999 + HOUR)))
    assert refusal.value.blocking.id == ended.id
    await store.recoveries.begin(recovery("3:c", about=again, at=after(1000 + HOUR)))


@pytest.mark.parametrize(
    "outcome",
    [
        FAILED,
        RecoveryOutcome(is_successful=True, successor_key=NO_KEY),
        replace(FAILED, successor_key=REPLICA),
    ],
    ids=["failed", "repaired without a promotion", "failed after it had chosen"],
)
async def test_only_a_successful_promotion_blocks(store: Store, outcome: RecoveryOutcome) -> None:
    await store.recoveries.begin(recovery("1:a"))
    ended = await resolve(store, outcome=outcome)
    assert (ended.blocked_until, ended.is_active) == ("", False)
    await store.recoveries.begin(recovery("2:b"))


async def test_a_promoted_server_is_blocked_even_under_another_cluster_id(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await resolve(store)
    with pytest.raises(ClusterBlockedError):
        other = entry(failed=REPLICA, cluster_id="c9")
        await store.recoveries.begin(recovery("2:b", about=other, at=after(1)))
    await store.recoveries.begin(recovery("3:c", about=entry(failed=OTHER, cluster_id="c9")))


async def test_a_manual_recovery_ignores_the_block_and_acknowledges_ended_recoveries(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await resolve(store)
    await store.recoveries.begin(recovery("2:b", at=after(1)), automatic=False)
    (first,) = await store.recoveries.page(RecoveryFilter(uid="1:a"), now=after(1))
    assert (first.acknowledged, first.acknowledged_by) == (True, "node1")
    (second,) = await store.recoveries.page(RecoveryFilter(uid="2:b"), now=after(1))
    assert not second.acknowledged


async def test_a_recovery_is_active_while_it_runs_and_while_it_blocks(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))

    async def active(at: str) -> bool:
        (stored,) = await store.recoveries.page(now=at)
        return stored.is_active

    assert await active(after(10 * HOUR))
    await resolve(store, at=after(10 * HOUR))
    assert await active(after(11 * HOUR - 1))
    assert not await active(after(11 * HOUR))


# --- acknowledging ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "which",
    [
        RecoveryFilter(),
        RecoveryFilter(uid="1:a"),
        RecoveryFilter(id=1),
        RecoveryFilter(instance=MASTER),
        RecoveryFilter(cluster_id="c1"),
        RecoveryFilter(cluster_name="m.example:3306"),
        RecoveryFilter(cluster_alias="shop"),
    ],
)
async def test_acknowledging_ends_the_block_but_never_frees_a_running_recovery(
    store: Store, which: RecoveryFilter
) -> None:
    await store.recoveries.begin(recovery("1:a"))
    assert await ack(store, which) == 0
    with pytest.raises(ClusterBusyError):
        await store.recoveries.begin(recovery("2:b"))
    await resolve(store)
    with pytest.raises(ClusterBlockedError):
        await store.recoveries.begin(recovery("2:b"))
    assert await ack(store, which, after(7)) == 1
    (acked,) = await store.recoveries.page(now=after(8))
    assert (acked.acknowledged_at, acked.acknowledged_by, acked.acknowledged_comment) == (
        after(7),
        "me",
        "seen",
    )
    assert not acked.is_active
    assert await ack(store, which) == 0, "once is enough"
    await store.recoveries.begin(recovery("2:b"))


async def test_acknowledging_other_recoveries_leaves_the_block(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await resolve(store)
    for which in (
        RecoveryFilter(uid="9:z"),
        RecoveryFilter(id=99),
        RecoveryFilter(id=2**70),
        RecoveryFilter(instance=REPLICA),
        RecoveryFilter(cluster_id="c2"),
        RecoveryFilter(cluster_name="other:3306"),
        RecoveryFilter(cluster_alias="other"),
    ):
        assert await ack(store, which) == 0
    with pytest.raises(ClusterBlockedError):
        await store.recoveries.begin(recovery("2:b"))


async def test_acknowledging_a_cluster_includes_recoveries_under_its_former_names(store: Store) -> None:
    for n, about in enumerate(
        (
            entry(cluster_name="m.example:3306", alias=""),
            entry(cluster_name="r.example:3306", alias=""),  # the same id, after a promotion
            entry(cluster_name="far:3306", cluster_id="c2", alias=""),
        )
    ):
        await store.recoveries.begin(recovery(f"{n}:x", about=about), automatic=False)
        await resolve(store, f"{n}:x", FAILED)
    await store.database.write(lambda c: c.execute(RECOVERIES.update().values(acknowledged=False)))
    assert await ack(store, RecoveryFilter(cluster_name="r.example:3306")) == 2


async def test_acknowledging_requires_a_comment(store: Store) -> None:
    with pytest.raises(ValueError, match="no acknowledge comment"):
        await store.recoveries.acknowledge(RecoveryFilter(), owner="me", comment=" ", at=T0)


# --- refused attempts ------------------------------------------------------------------------------


async def test_refused_attempts_are_listed_while_the_block_lasts(store: Store) -> None:
    running = await store.recoveries.begin(recovery("1:a"))
    with pytest.raises(ClusterBusyError):
        await store.recoveries.begin(recovery("2:b", at=after(10)))
    (blocked,) = await store.recoveries.blocked(after(11))
    assert (blocked.failed_instance_key, blocked.cluster_name, blocked.analysis) == (
        MASTER,
        "m.example:3306",
        "DeadMaster",
    )
    assert (blocked.last_blocked_timestamp, blocked.blocking_recovery_id) == (after(10), running.id)

    await resolve(store, at=after(12))
    with pytest.raises(ClusterBlockedError):
        await store.recoveries.begin(recovery("2:b", at=after(20)))
    (blocked,) = await store.recoveries.blocked(after(21), "m.example:3306")
    assert blocked.last_blocked_timestamp == after(20)
    assert await store.recoveries.blocked(after(21), "other:3306") == ()
    assert await store.recoveries.blocked(after(200)) == (), "no recent attempt"

    await ack(store, RecoveryFilter())
    assert await store.recoveries.blocked(after(21)) == ()


async def test_an_attempt_that_succeeds_is_no_longer_listed(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a", about=entry(failed=REPLICA)))
    with pytest.raises(ClusterBusyError):
        await store.recoveries.begin(recovery("2:b"))
    await resolve(store)
    await store.recoveries.begin(recovery("2:b"), automatic=False)
    assert await store.recoveries.blocked(T0) == ()


# --- ending ----------------------------------------------------------------------------------------


async def test_resolving_a_recovery_again_keeps_the_first_outcome(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    first = await resolve(store, at=after(1))
    assert await resolve(store, outcome=FAILED, at=after(2)) == first


async def test_an_unknown_recovery_cannot_be_resolved(store: Store) -> None:
    with pytest.raises(UnknownRecoveryError, match="no recovery with uid 9:z"):
        await resolve(store, "9:z")


async def test_a_leader_of_an_earlier_term_can_neither_begin_nor_end_a_recovery(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a", term=4))
    lease = {"name": "leader", "node_id": "other", "term": 5, "counter": 1, "length_ms": 3000}
    await store.database.write(lambda c: c.execute(insert(LEASE).values(lease)))
    with pytest.raises(StaleTermError, match="term 4 is over: a leader was elected in term 5"):
        await store.recoveries.begin(recovery("2:b", about=entry(cluster_id="c2"), term=4))
    with pytest.raises(StaleTermError):
        await store.recoveries.resolve("1:a", PROMOTED, at=T0, term=4, block_seconds=1)
    resolved = await store.recoveries.resolve("1:a", PROMOTED, at=T0, term=5, block_seconds=1)
    assert resolved.is_successful


# --- the audit -------------------------------------------------------------------------------------


async def test_recoveries_are_paged_newest_first(store: Store) -> None:
    for n in range(45):
        await store.recoveries.begin(recovery(f"{n}:x", about=entry(cluster_id=f"c{n}")))
    pages = [await store.recoveries.page(page=n, now=T0) for n in range(4)]
    assert [len(page) for page in pages] == [20, 20, 5, 0]
    assert [stored.uid for page in pages for stored in page] == [f"{n}:x" for n in reversed(range(45))]
    assert await store.recoveries.page(page=2**70, now=T0) == ()
    assert await store.recoveries.page(page=-1, now=T0) == pages[0]


async def test_recoveries_can_be_filtered(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    await resolve(store, outcome=FAILED)
    await ack(store, RecoveryFilter())
    second = entry(failed=REPLICA, cluster_id="c2", cluster_name="r.example:3306", alias="bank")
    await store.recoveries.begin(recovery("2:b", about=second))

    async def uids(which: RecoveryFilter) -> list[str]:
        return [stored.uid for stored in await store.recoveries.page(which, now=T0)]

    assert await uids(RecoveryFilter()) == ["2:b", "1:a"]
    assert await uids(RecoveryFilter(id=1)) == ["1:a"]
    assert await uids(RecoveryFilter(uid="2:b")) == ["2:b"]
    assert await uids(RecoveryFilter(cluster_id="c2")) == ["2:b"]
    assert await uids(RecoveryFilter(cluster_name="m.example:3306")) == ["1:a"]
    assert await uids(RecoveryFilter(cluster_alias="bank")) == ["2:b"]
    assert await uids(RecoveryFilter(instance=REPLICA)) == ["2:b"]
    assert await uids(RecoveryFilter(unacknowledged=True)) == ["2:b"]
    assert await uids(RecoveryFilter(cluster_alias="bank", instance=MASTER)) == []


async def test_a_recovery_and_its_detection_reference_each_other(store: Store) -> None:
    noticed = await store.detections.add(detection(), active_seconds=HOUR)
    begun = await store.recoveries.begin(recovery("1:a", detection=noticed.detection.id))
    assert begun.last_detection_id == noticed.detection.id
    (led,) = await store.detections.page(now=T0)
    assert led.related_recovery_id == begun.id


async def test_a_recovery_is_linked_to_the_servers_newest_detection(store: Store) -> None:
    await store.detections.add(detection(about=entry(failed=REPLICA)), active_seconds=HOUR)
    await store.detections.add(detection(actionable=False), active_seconds=HOUR)
    noticed = await store.detections.add(detection(), active_seconds=HOUR)
    begun = await store.recoveries.begin(recovery("1:a"))
    assert begun.last_detection_id == noticed.detection.id
    assert (await store.detections.page(now=T0))[0].related_recovery_id == begun.id


@pytest.mark.parametrize("successful", [True, False])
async def test_a_detection_stored_after_its_recovery_is_linked_to_it(store: Store, successful: bool) -> None:
    """The recovery is stored first. If it has already succeeded, the detection is stored as ended."""
    begun = await store.recoveries.begin(recovery("1:a"))
    outcome = RecoveryOutcome(is_successful=successful)
    await store.recoveries.resolve("1:a", outcome, at=T0, term=1, block_seconds=HOUR)
    other = await store.detections.add(detection(about=entry(failed=REPLICA)), active_seconds=HOUR)
    early = await store.detections.add(detection(actionable=False), active_seconds=HOUR)
    noticed = await store.detections.add(detection(at=add_seconds(T0, 1)), active_seconds=HOUR)
    assert noticed.detection.related_recovery_id == begun.id
    assert noticed.detection.is_active is not successful
    (seen,) = await store.recoveries.page(now=T0)
    assert seen.last_detection_id == noticed.detection.id
    assert other.detection.related_recovery_id == early.detection.related_recovery_id == 0


async def test_a_detection_is_not_linked_to_a_much_older_recovery(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    late = await store.detections.add(detection(at=add_seconds(T0, 60)), active_seconds=HOUR)
    assert late.detection.related_recovery_id == 0


async def test_replica_lists_are_stored_as_host_and_port_pairs_including_ipv6(store: Store) -> None:
    await store.recoveries.begin(recovery("1:a"))
    raw = await store.database.read(lambda c: c.execute(RECOVERIES.select()).one().replicas)
    assert json.loads(raw) == [["r.example", 3306], ["::1", 3306]]
