"""When the downtime of a server that was lost in a recovery is ended or renewed."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.host.times import add_seconds
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.registrations import Downtime
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive
from services.monitoring.lost_server_downtimes import due_changes

OLD, NEW, LOST = (InstanceKey(name, 3306) for name in ("old", "new", "lost"))
NOW = "2026-11-27T08:00:00Z"
YEAR = 365 * 86400


def topology_of(**lost: object) -> Topology:
    """Build a topology in which NEW has replaced OLD. By default, LOST is a working replica of NEW."""
    healthy = Instance(key=NEW, last_check_outcome=CheckOutcome.OK, checked_at=99.0, seen_at=99.0)
    replica = replace(
        healthy,
        key=LOST,
        master_key=NEW,
        using_oracle_gtid=True,
        receiver_state=ThreadState.RUNNING,
        applier_state=ThreadState.RUNNING,
    )
    identity = ClusterIdentity(id="c", master_key=NEW, deposed=frozenset({OLD}))
    changed = replace(replica, **lost)  # type: ignore[arg-type]
    return derive([healthy, replace(healthy, key=OLD), changed], [identity], TreePolicy(), 100.0)


def downtime(age_seconds: float = 61, reason: str = "lost-in-recovery", lasts: float = YEAR) -> Downtime:
    begins_at = add_seconds(NOW, -age_seconds)
    return Downtime(
        key=LOST, owner="node", reason=reason, begins_at=begins_at, ends_at=add_seconds(begins_at, lasts)
    )


def test_the_downtime_ends_when_the_replica_replicates_again() -> None:
    assert due_changes([downtime()], topology_of(), NOW).lifted == (downtime(),)


@pytest.mark.parametrize(
    "lost",
    [
        {"receiver_state": ThreadState.OTHER},
        {"applier_state": ThreadState.STOPPED},
        {"last_check_outcome": CheckOutcome.REFUSED},
        {"master_key": OLD},
    ],
    ids=["IO thread not running", "SQL thread stopped", "unreachable", "replicates from the deposed master"],
)
def test_the_downtime_stays_unless_the_replica_replicates_from_the_new_master(
    lost: dict[str, object],
) -> None:
    assert due_changes([downtime()], topology_of(**lost), NOW).lifted == ()


def test_a_downtime_stays_if_it_is_under_a_minute_old_or_was_set_by_an_operator() -> None:
    assert due_changes([downtime(age_seconds=59)], topology_of(), NOW).lifted == ()
    assert due_changes([downtime(reason="upgrade")], topology_of(), NOW).lifted == ()


def test_the_downtime_ends_when_the_server_becomes_standalone() -> None:
    standalone = {"master_key": NO_KEY, "receiver_state": ThreadState.NO_THREAD, "using_oracle_gtid": False}
    assert due_changes([downtime()], topology_of(**standalone), NOW).lifted == (downtime(),)


def test_the_downtime_of_the_deposed_master_stays() -> None:
    of_old = replace(downtime(), key=OLD)
    assert due_changes([of_old], topology_of(), NOW).lifted == ()


def test_a_year_long_downtime_is_renewed_but_a_shorter_one_is_not() -> None:
    unreachable = topology_of(last_check_outcome=CheckOutcome.REFUSED)
    assert due_changes([downtime()], unreachable, NOW).renewed == (), "almost a year is left"
    (renewed,) = due_changes([downtime(age_seconds=2 * 86400)], unreachable, NOW).renewed
    assert renewed.ends_at == add_seconds(NOW, YEAR)
    shorter = downtime(age_seconds=2 * 86400, lasts=3 * 86400)
    assert due_changes([shorter], unreachable, NOW).renewed == (), "its length was configured"
