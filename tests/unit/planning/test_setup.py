"""The setup plan and the boot risks, including server versions that the test suite cannot run."""

import json
from dataclasses import replace

import pytest

from services.model.instance import ThreadState
from services.planning.credentials import CREDENTIALS_QUERY
from services.planning.setup.boot import boot_notes, boot_risks, due_restart
from services.planning.setup.model import Action, ServerSetup, SetupGoal
from services.planning.setup.plan import plan_setup, why_policy_would_block
from tests.unit.planning.builders import LOSSLESS, key, master, replica

MYSQL = {
    "read_only": "OFF",
    "super_read_only": "OFF",
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
    "sync_binlog": "1",
    "rpl_semi_sync_source_enabled": "OFF",
    "rpl_semi_sync_replica_enabled": "OFF",
}
MARIADB = {"read_only": "OFF", "rpl_semi_sync_master_enabled": "ON", "rpl_semi_sync_slave_enabled": "ON"}
DEFAULT, UNMANAGED = SetupGoal(), SetupGoal(is_manual=True)
MANAGED = SetupGoal(is_managed=True, given_keys=frozenset({"DurabilityPolicy"}))
RECOMMENDED = {
    "DurabilityPolicy": "lossless",
    "RejoinPolicy": "rebuild",
    "RejoinByRewind": True,
    "CloseConnectionsAfterTakeover": True,
    "RecoveryPeriodBlockSeconds": 60,
}
COMPLETE = replace(MANAGED, given_keys=frozenset(RECOMMENDED))
ON_MARIADB = {"version": "10.11.8-MariaDB", "flavor": "MariaDB", "using_mariadb_gtid": True}


def running_replica(name, variables=MYSQL, **facts):
    return ServerSetup(replica(name, receiver_state=ThreadState.RUNNING, **facts), variables)


def lines(plan, action, name=None):
    steps = (step for step in plan if step.action is action and (name is None or key(name) in step.servers))
    return [line for step in steps for line in step.lines]


def mariadb_master(version, **facts):
    return ServerSetup(master(version=f"{version}-MariaDB", flavor="MariaDB", **LOSSLESS), MARIADB, **facts)


def added_keys(plan):
    steps = (step for step in plan if step.action is Action.CONFIGURATION)
    return {name: value for step in steps for name, value in json.loads(f"{{{''.join(step.lines)}}}").items()}


def plain_plan(goal, variables=MYSQL, names="ab", **facts):
    replicas = [running_replica(name, variables, **facts) for name in names]
    return plan_setup(ServerSetup(master(**facts), variables, account="`o`@`%`"), replicas, goal)


def position(plan, text):
    return max(number for number, step in enumerate(plan) if text in f"{step} {step.lines}")


@pytest.mark.parametrize(("variables", "facts"), [(MYSQL, {}), (MARIADB, ON_MARIADB)])
def test_the_default_plan_gives_every_server_the_same_options_without_semi_sync(variables, facts):
    plan = plain_plan(DEFAULT, variables, **facts)
    assert set(lines(plan, Action.OPTIONS, "m")) == set(lines(plan, Action.OPTIONS, "a"))
    assert "read_only = ON" in str(lines(plan, Action.OPTIONS, "m"))
    assert "semi_sync" not in str([lines(plan, Action.OPTIONS), lines(plan, Action.SQL)])
    assert RECOMMENDED.items() <= added_keys(plan).items()
    assert ("mysql_clone.so" in str(lines(plan, Action.SQL))) is (variables is MYSQL)


def test_mariadb_gets_the_replication_account_and_the_script_before_the_keys_that_use_them():
    plan = plain_plan(DEFAULT, MARIADB, replication_user="repl", **ON_MARIADB)
    assert added_keys(plan) == RECOMMENDED | {
        "ReplicationUser": "repl",
        "ReplicationPassword": "PASSWORD",
        "RebuildProcesses": ["/usr/local/bin/mariadb-rebuild"],
    }
    assert position(plan, "ReplicationPassword") < position(plan, "RejoinPolicy")
    assert position(plan, "orchestray template mariadb-rebuild") < position(plan, "RebuildProcesses")


def test_a_cluster_gets_the_replication_account_if_the_query_was_set_for_another_cluster():
    given = COMPLETE.given_keys | {"ReplicationCredentialsQuery"}
    goal = replace(COMPLETE, credentials_query=CREDENTIALS_QUERY, given_keys=given)
    assert "ReplicationPassword" in added_keys(plain_plan(goal))
    assert plain_plan(replace(goal, credentials_query="SELECT * FROM other")) == []


def test_a_server_without_clone_or_a_script_is_only_rejoined():
    variables = MYSQL | {"relay_log_info_repository": "TABLE"}
    assert added_keys(plain_plan(DEFAULT, variables, version="5.7.44"))["RejoinPolicy"] == "auto"
    scripted = SetupGoal(has_rebuild_processes=True, given_keys=frozenset({"RebuildProcesses"}))
    assert added_keys(plain_plan(scripted, variables, version="5.7.44"))["RejoinPolicy"] == "rebuild"


@pytest.mark.parametrize(
    "name",
    [
        "RejoinPolicy",
        "RecoveryPeriodBlockSeconds",
        "OnLastReplicaLost",
        "ReplicationCredentialsQuery",
        "ReplicationUser",
    ],
)
def test_a_key_that_the_operator_has_set_is_not_changed(name):
    everything = added_keys(plain_plan(DEFAULT, names="a"))
    plan = plain_plan(SetupGoal(given_keys=frozenset({name})), names="a")
    left_out = {"ReplicationUser", "ReplicationPassword"} if name.startswith("Replication") else {name}
    assert everything.keys() - added_keys(plan).keys() - {"RejoinByRewind"} == left_out
    assert ("RejoinByRewind" in added_keys(plan)) is (name != "RejoinPolicy")
    assert ("mysql_clone.so" in str(lines(plan, Action.SQL))) is (name != "RejoinPolicy")


def test_semi_sync_by_hand_is_removed_from_the_master_only_once_it_starts_read_only_under_the_policy():
    source, acknowledges = "rpl_semi_sync_source_enabled", "rpl_semi_sync_replica_enabled"
    own = ServerSetup(master(**LOSSLESS), MYSQL | {source: "ON"}, persisted={source: "ON"})
    facts = {"semi_sync_replica_enabled": True, "log_replica_updates_enabled": False}
    replicas = [replace(running_replica(name, **facts), persisted={acknowledges: "ON"}) for name in "ab"]
    plan = plan_setup(own, replicas, DEFAULT)
    for name, persisted in {"m": source, "a": acknowledges, "b": acknowledges}.items():
        assert lines(plan, Action.REMOVE_OPTIONS, name) == [source, acknowledges]
        assert f"RESET PERSIST IF EXISTS {persisted}" in lines(plan, Action.SQL, name)
    assert "SET PERSIST rpl" not in str(lines(plan, Action.SQL)).replace("RESET PERSIST", "")
    assert own.confirm_sql(source) in plan[-1].body
    order = ("restart the server", "DurabilityPolicy", "super_read_only = ON", "delete any line")
    positions = [position(plan, text) for text in order]
    assert positions == sorted(set(positions))


def test_semi_sync_at_boot_is_the_only_reason_for_a_plan_in_an_otherwise_complete_setup():
    name = "rpl_semi_sync_source_enabled"
    own = ServerSetup(master(**LOSSLESS), MYSQL | {name: "ON"})
    replicas = [running_replica("a"), running_replica("b")]
    assert plan_setup(own, replicas, COMPLETE) == []
    plan = plan_setup(replace(own, unchanged=frozenset({name})), replicas, COMPLETE)
    assert name in lines(plan, Action.REMOVE_OPTIONS, "m") and plan[-1].body == (own.confirm_sql(name),)


def test_no_policy_is_planned_if_no_replica_can_acknowledge():
    delayed = running_replica("a", sql_delay_seconds=3600)
    assert added_keys(plan_setup(ServerSetup(master(), MYSQL), [delayed], DEFAULT)) == {}


def test_a_pair_gets_no_semi_sync_by_hand():
    plan = plain_plan(UNMANAGED, names="a")
    assert [step.action for step in plan] == [Action.MANUAL] and "add a replica" in plan[0].text


@pytest.mark.parametrize("goal", [UNMANAGED, SetupGoal(given_keys=frozenset({"DurabilityPolicy"}))])
def test_by_hand_every_server_starts_read_only_and_only_the_master_waits_for_replicas(goal):
    plan = plain_plan(goal)
    assert added_keys(plan) == {} and lines(plan, Action.REMOVE_OPTIONS) == []
    for name, value in {"m": "ON", "a": "OFF", "b": "OFF"}.items():
        wanted = {"super_read_only = ON", f"loose_rpl_semi_sync_source_enabled = {value}"}
        assert wanted <= set(lines(plan, Action.OPTIONS, name))
    assert "sync_relay_log" not in str(plan)
    assert "set-writeable" in plan[-1].text and "swap" in plan[-1].text


@pytest.mark.parametrize("goal", [DEFAULT, MANAGED])
@pytest.mark.parametrize(
    "others", [[], [running_replica("b", sql_delay_seconds=3600)]], ids=["pair", "delayed"]
)
def test_with_one_usable_replica_only_a_policy_that_may_continue_enables_semi_sync(goal, others):
    own, replicas = ServerSetup(master(), MYSQL), [running_replica("a"), *others]
    plan = plan_setup(own, replicas, goal)
    first = added_keys(plan[:1] if goal.is_managed else [plan[position(plan, "DurabilityPolicy")]])
    assert first["OnLastReplicaLost"] == "continue"
    assert ("DurabilityPolicy" in added_keys(plan)) is not goal.is_managed
    assert "semi_sync" not in str(lines(plan, Action.SQL))
    assert bool(why_policy_would_block(own, replicas, goal)) is goal.is_managed
    given = goal.given_keys.union(added_keys(plan))
    assert plan_setup(own, replicas, SetupGoal(is_managed=True, may_continue=True, given_keys=given)) == []


@pytest.mark.parametrize("goal", [DEFAULT, UNMANAGED])
def test_every_statement_that_changes_a_setting_states_its_cost(goal):
    bare = {
        "gtid_mode": "OFF",
        "enforce_gtid_consistency": "OFF",
        "sync_binlog": "0",
        "super_read_only": "OFF",
    }
    bare |= {"master_info_repository": "FILE", "relay_log_info_repository": "FILE"}
    facts = {"using_oracle_gtid": False, "read_only": False, "log_replica_updates_enabled": False}
    replicas = [running_replica(name, bare, binlog_format="MIXED", **facts) for name in "ab"]
    plan = plan_setup(ServerSetup(master(), bare), replicas, goal)
    changes = [step for step in plan if step.action is Action.SQL and step.lines != ("START REPLICA",)]
    assert len(changes) > 10 and [step.text for step in changes if not step.cost] == []


@pytest.mark.parametrize(
    ("version", "is_affected"),
    [
        *((version, True) for version in ("10.6.18", "10.9.8", "10.11.8", "11.0.6", "11.4.2")),
        *((version, False) for version in ("10.5.20", "10.6.19", "10.11.9", "11.4.3", "11.8.2", "12.0.1")),
    ],
)
def test_replica_side_semi_sync_at_boot_is_a_risk_on_mariadb_without_the_fix(version, is_affected):
    own = mariadb_master(version, unchanged=frozenset({"rpl_semi_sync_slave_enabled"}))
    assert ["MDEV-33465" in risk.message for risk in boot_risks(own, [], UNMANAGED)] == [True] * is_affected


@pytest.mark.parametrize("goal", [UNMANAGED, MANAGED])
def test_the_plan_keeps_replica_side_semi_sync_out_of_a_mariadb_masters_option_file(goal):
    own = mariadb_master("10.11.8", unchanged=frozenset({"rpl_semi_sync_slave_enabled"}))
    plan = plan_setup(own, [running_replica(name, MARIADB, **ON_MARIADB) for name in "ab"], goal)
    found = [line for line in lines(plan, Action.OPTIONS, "m") if "slave_enabled" in line]
    assert found == ([] if goal.is_managed else ["loose_rpl_semi_sync_slave_enabled = OFF"])
    assert ("rpl_semi_sync_slave_enabled" in lines(plan, Action.REMOVE_OPTIONS, "m")) is goal.is_managed
    assert str(own.confirm_sql("rpl_semi_sync_slave_enabled")) in lines(plan, Action.SQL, "m")


def test_unreadable_option_files_give_a_note_but_no_boot_risk():
    own = ServerSetup(master(**LOSSLESS), MYSQL)
    assert boot_risks(own, [], UNMANAGED) == []
    assert "cannot read option files" in next(boot_notes(own, UNMANAGED))


@pytest.mark.parametrize("goal", [DEFAULT, UNMANAGED])
def test_a_pair_keeps_its_semi_sync_timeout_until_a_policy_applies(goal):
    own = ServerSetup(master(**{**LOSSLESS, "semi_sync_master_timeout_ms": 10_000}), MYSQL)
    facts = {"semi_sync_replica_enabled": True, "log_replica_updates_enabled": False}
    plan = plan_setup(own, [running_replica("a", **facts)], goal)
    statements = [line for line in lines(plan, Action.SQL, "m") if "semi_sync" in line]
    assert statements == [f"SET GLOBAL rpl_semi_sync_source_enabled = {value}" for value in ("OFF", "ON")]


@pytest.mark.parametrize(
    ("logs_updates", "is_managed", "is_due"),
    [(False, True, True), (True, True, False), (False, False, False)],
)
def test_the_restart_that_a_plan_leaves_out_is_still_due(logs_updates, is_managed, is_due):
    top = mariadb_master("10.11.9-MariaDB")
    top = replace(top, instance=replace(top.instance, log_replica_updates_enabled=logs_updates))
    assert ("log_slave_updates" in due_restart(top, SetupGoal(is_managed=is_managed))) is is_due
