"""What ``orchestray setup`` refuses, leaves out and restores."""

from dataclasses import dataclass, replace

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.exempt_account import ExemptAccount
from services.model.instance import ThreadState
from services.planning.setup.model import Action, Need, SetupError, SetupStep
from services.planning.setup.refusals import refuse_gtids_for_strangers, refuse_harm, refuse_uncovered
from services.planning.setup.revokes import Revokes
from services.planning.setup.statements import Sql, inverses, still_owed
from services.planning.setup.unattended import count_runnable, without_pauses
from tests.unit.planning.builders import LOSSLESS, acknowledging, key, master, replica

RESTART = Sql.STOP_RECEIVER("REPLICA"), Sql.START_RECEIVER("REPLICA")
CHANGE = Sql.CHANGE_SOURCE("MASTER", "MASTER_CONNECT_RETRY = 1")
GRANT = Sql.GRANT("RELOAD ON *.* TO o")
RUNNING = {"receiver_state": ThreadState.RUNNING, "semi_sync_replica_status": True}


def sql(name, *statements, **more):
    return SetupStep(Action.SQL, "a step", (key(name),), statements, **more)


@dataclass
class Facts:
    """A replica to which each fact applies, except a purged log if ``logs`` has it."""

    logs: frozenset = frozenset()

    def has_privilege_checks_user(self, _replica):
        return True

    needs_cached_password = is_password_refused = has_privilege_checks_user

    def source_logs(self, _replica):
        return self.logs


def harm(*steps, facts=None, **state):
    own = replica("a", replication_user="r", exec_coordinates=BinlogCoordinates("log.1", 4), **state)
    try:
        refuse_harm(steps, master(), [master(), own], facts or Facts())
    except SetupError as error:
        return str(error)
    return ""


def test_an_interrupted_step_owes_its_inverses_in_reverse_order():
    owed = inverses([Sql.STOP("SLAVE"), Sql.UNLOCK(), CHANGE, Sql.LOCK(), Sql.START("SLAVE")])
    assert list(map(str, owed)) == ["SET GLOBAL super_read_only = ON", "START SLAVE"]
    assert still_owed(owed, [Sql.LOCK()]) == [Sql.START("SLAVE")]


def test_starting_both_threads_settles_a_stopped_io_thread_but_not_the_reverse():
    assert still_owed([Sql.START_RECEIVER("SLAVE")], [Sql.START("SLAVE")]) == []
    assert still_owed([Sql.START("SLAVE")], [Sql.START_RECEIVER("SLAVE")]) == [Sql.START("SLAVE")]


@pytest.mark.parametrize(
    ("step", "state", "cause"),
    [
        (sql("m", GRANT), {}, "PRIVILEGE_CHECKS_USER"),
        (sql("m", GRANT), {"version": "5.7.44"}, "complete the upgrade first"),
        (sql("a", *RESTART), {}, "has the password cached"),
        (sql("a", *RESTART), {"allow_tls": True}, "has a password that m:3306 refuses"),
        (sql("a", *RESTART), {"stored_user": ""}, "would forget its replication login"),
        (sql("a", CHANGE), {}, "its source has purged"),
        (sql("m"), {"applier_state": ThreadState.STOPPED}, "does not apply transactions"),
        (SetupStep(Action.AWAIT_REPLICATION, "wait", (key("a"),)), {"sql_delay_seconds": 600}, "is delayed"),
    ],
)
def test_a_step_that_could_break_a_replica_is_refused(step, state, cause):
    assert harm(step, **state).partition("\n")[0].startswith("a:3306 ") and cause in harm(step, **state)
    assert "\n" not in harm(step, **state) or cause == "has the password cached"


def test_only_the_kinds_of_a_replicas_own_statements_count():
    assert harm(sql("m", *RESTART, CHANGE), sql("a", Sql.SET("GLOBAL", "init_connect", "'CHANGE '"))) == ""
    assert harm(sql("a", CHANGE), facts=Facts(logs=frozenset({"log.1"}))) == ""


@pytest.mark.parametrize(
    ("servers", "cause"),
    [([master()], "has no replica"), ([master(read_only=True), replica("a")], "may not be the real master")],
)
def test_a_cluster_that_setup_does_not_cover_is_refused(servers, cause):
    refuse_uncovered(master(), [master(), replica("a")])
    refuse_uncovered(master(), [master()], is_set_up=True)
    with pytest.raises(SetupError, match=cause):
        refuse_uncovered(servers[0], servers)


def test_gtids_are_not_switched_on_while_an_unknown_reader_is_connected():
    switch = sql("m", need=Need.ALL_REPLICAS)
    refuse_gtids_for_strangers([switch], [])
    refuse_gtids_for_strangers([sql("m", GRANT)], [77])
    with pytest.raises(SetupError, match="server_id 77"):
        refuse_gtids_for_strangers([switch], [77])


def test_a_precaution_never_stops_the_only_replica_that_acknowledges():
    source, first, second = master(**LOSSLESS), acknowledging("a", **RUNNING), acknowledging("b", **RUNNING)
    optional = sql("a", *RESTART, is_optional=True)
    harmless = [replace(optional, is_optional=False), replace(optional, body=(CHANGE,))]
    assert without_pauses([optional, *harmless], source, [source, first]) == harmless
    assert without_pauses([optional], source, [source, first, second]) == [optional]
    assert without_pauses([optional], master(), [master(), first]) == [optional]


def test_a_run_stops_before_a_restart_and_after_a_key_that_a_running_node_needs():
    steps = [sql("m"), sql("m", need=Need.RELOAD), sql("m"), SetupStep(Action.RESTART, "restart")]
    assert count_runnable(steps, has_tested_workload=False, is_node_running=False) == 3
    assert count_runnable(steps, has_tested_workload=False, is_node_running=True) == 2


def revokes(**granted_through):
    accounts = [
        ExemptAccount(user, "%", (f"REVOKE SUPER ON *.* FROM {holder}",), False)
        for user, holder in granted_through.items()
    ]
    return Revokes({key("m"): accounts}, "node")


def test_only_the_accounts_of_applications_lose_the_privilege_and_without_logging():
    found = revokes(app="app", dba="dba", node="node")
    assert found.in_question == ["app@%", "dba@%"]
    (step,) = found.steps(["dba"])
    assert step.lines == ("SET SESSION sql_log_bin = 0", "REVOKE SUPER ON *.* FROM app")


def test_no_administrator_loses_the_privilege_through_a_misspelling_or_a_shared_role():
    with pytest.raises(SetupError, match="names dab"):
        revokes(app="app", dba="dba").steps(["dab"])
    with pytest.raises(SetupError, match="would also take the privilege from 'dba'@'%'"):
        revokes(app="writers", dba="writers").steps(["dba"])
