"""The setup plan and the boot risks, including server versions that the test suite cannot run."""

import pytest

from services.model.instance import ThreadState
from services.planning.setup.boot import boot_notes, boot_risks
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
UNMANAGED, MANAGED = SetupGoal(), SetupGoal(is_managed=True)


def running_replica(name, variables=MYSQL, **facts):
    return ServerSetup(replica(name, receiver_state=ThreadState.RUNNING, **facts), variables)


def lines(plan, action, name=None):
    steps = (step for step in plan if step.action is action and (name is None or key(name) in step.servers))
    return [line for step in steps for line in step.lines]


def mariadb_master(version, **facts):
    return ServerSetup(master(version=f"{version}-MariaDB", flavor="MariaDB", **LOSSLESS), MARIADB, **facts)


def test_every_server_starts_read_only_and_only_the_master_waits_for_replicas():
    plan = plan_setup(ServerSetup(master(), MYSQL), [running_replica("a"), running_replica("b")], UNMANAGED)
    for name, value in {"m": "ON", "a": "OFF", "b": "OFF"}.items():
        wanted = {"super_read_only = ON", f"rpl_semi_sync_source_enabled = {value}"}
        assert wanted <= set(lines(plan, Action.OPTIONS, name))
    assert "sync_relay_log" not in str(plan)
    assert "set-writeable" in plan[-1].text and "swap" in plan[-1].text


@pytest.mark.parametrize("goal", [UNMANAGED, MANAGED])
@pytest.mark.parametrize(
    "others", [[], [running_replica("b", sql_delay_seconds=3600)]], ids=["pair", "delayed"]
)
def test_with_one_usable_replica_only_a_policy_that_may_continue_enables_semi_sync(goal, others):
    own, replicas = ServerSetup(master(), MYSQL), [running_replica("a"), *others]
    plan = plan_setup(own, replicas, goal)
    assert '"OnLastReplicaLost": "continue"' in plan[0].lines
    assert ("DurabilityPolicy" in str(plan[0].lines)) is not goal.is_managed
    assert "semi_sync" not in str(lines(plan, Action.SQL))
    assert bool(why_policy_would_block(own, replicas, goal)) is goal.is_managed
    assert plan_setup(own, replicas, SetupGoal(is_managed=True, may_continue=True)) == []


def test_every_statement_that_changes_a_setting_states_its_cost():
    bare = {
        "gtid_mode": "OFF",
        "enforce_gtid_consistency": "OFF",
        "sync_binlog": "0",
        "super_read_only": "OFF",
    }
    bare |= {"master_info_repository": "FILE", "relay_log_info_repository": "FILE"}
    facts = {"using_oracle_gtid": False, "read_only": False, "log_replica_updates_enabled": False}
    replicas = [running_replica(name, bare, binlog_format="MIXED", **facts) for name in "ab"]
    plan = plan_setup(ServerSetup(master(), bare), replicas, UNMANAGED)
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
    facts = {"version": "10.11.8-MariaDB", "flavor": "MariaDB", "using_mariadb_gtid": True}
    plan = plan_setup(own, [running_replica(name, MARIADB, **facts) for name in "ab"], goal)
    found = [line for line in lines(plan, Action.OPTIONS, "m") if "slave_enabled" in line]
    assert found == ["rpl_semi_sync_slave_enabled = OFF"]
    assert own.confirm_sql("rpl_semi_sync_slave_enabled") in lines(plan, Action.SQL, "m")


def test_unreadable_option_files_give_a_note_but_no_boot_risk():
    own = ServerSetup(master(**LOSSLESS), MYSQL)
    assert boot_risks(own, [], UNMANAGED) == []
    assert "cannot read option files" in next(boot_notes(own, UNMANAGED))


def test_a_pair_keeps_its_semi_sync_timeout_until_the_policy_applies():
    own = ServerSetup(master(**{**LOSSLESS, "semi_sync_master_timeout_ms": 10_000}), MYSQL)
    facts = {"semi_sync_replica_enabled": True, "log_replica_updates_enabled": False}
    statements = lines(plan_setup(own, [running_replica("a", **facts)], UNMANAGED), Action.SQL, "m")
    assert statements == [f"SET GLOBAL rpl_semi_sync_source_enabled = {value}" for value in ("OFF", "ON")]
