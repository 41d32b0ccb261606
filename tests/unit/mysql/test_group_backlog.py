"""A group member's lag is the age of the oldest transaction that a poll saw waiting."""

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.polling.group_backlog import GroupBacklog

KEY, GROUP = InstanceKey("db1", 3306), "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"


def lags(*polls):
    backlog = GroupBacklog()
    members = (
        backlog.apply(
            Instance(key=KEY, executed_gtid_set=f"{GROUP}:1-{applied}"),
            now,
            [{"received": f"{GROUP}:1-{received}"}],
            {},
        )
        for now, received, applied in polls
    )
    return [member.replication_lag_seconds for member in members]


def test_a_member_that_always_has_transactions_in_flight_has_no_lag():
    assert lags((0, 10, 8), (5, 20, 18), (10, 30, 28)) == [0, 0, 0]


def test_the_lag_grows_while_a_member_is_stuck_and_shrinks_as_it_catches_up():
    assert lags((0, 10, 8), (5, 20, 8), (30, 30, 8), (35, 40, 25), (40, 40, 40)) == [0, 5, 30, 5, 0]


def test_a_galera_node_counts_as_desynced_only_after_some_seconds():
    backlog, node = GroupBacklog(), Instance(key=KEY, is_galera_node=True)
    polls = ((0, "2"), (1, "2"), (5, "2"), (6, "4"), (7, "2"))
    states = [backlog.apply(node, now, (), {"wsrep_local_state": state}).is_desynced for now, state in polls]
    assert states == [False, False, True, False, False]


def test_control_messages_in_the_receive_queue_of_a_galera_node_leave_no_lag_behind():
    backlog, node = GroupBacklog(), Instance(key=KEY, is_galera_node=True)
    polls = ((0, 100, 5), (5, 100, 5), (10, 102, 1), (15, 103, 4), (20, 107, 0), (25, 107, 2), (40, 107, 0))
    nodes = (
        backlog.apply(node, now, (), {"wsrep_last_committed": last, "wsrep_local_recv_queue": queued})
        for now, last, queued in polls
    )
    assert [polled.replication_lag_seconds for polled in nodes] == [0, 5, 10, 0, 0, 0, 0]
