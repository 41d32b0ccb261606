"""What a cluster's verdict says, what it leaves out, and how the log follows it."""

import time
from collections import Counter
from dataclasses import replace

import pytest

from services.analysis import AnalysisCode as Code
from services.analysis.catalog import CATALOG, POLL_TRIGGERS, Severity, severity_of
from services.analysis.rules import apply_rules
from services.model.downtime_kinds import LOST_IN_RECOVERY, DowntimeKind
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.keys import InstanceKey
from services.model.quoted_statements import without_passwords
from services.model.records.cluster_record import (
    NO_CLUSTER_RECORD,
    ClusterRecord,
    Member,
    MemberState,
    Role,
    WriteState,
)
from services.model.records.registrations import RecoveriesDisabled
from services.model.reported_replica import ReportedReplica
from services.node import finding_log
from services.recovery.failover.outlook import RecoveryBlockers
from tests.support.findings import commands_in
from tests.unit.actors.findings_harness import UTC, inventory_with
from tests.unit.analysis.generated_clusters import generated_clusters
from tests.unit.analysis.verdicts import (
    ACKS,
    DOWN,
    DOWNTIME,
    DUPLICATE,
    STOPPED,
    codes,
    running,
    trio,
    verdict,
)
from tests.unit.api.memory_node import R1, R2, M, master, replica, settings
from tests.unit.planning.builders import LOSSLESS


def test_every_code_has_a_row_and_no_new_code_pages_under_released_rules():
    assert sorted((*CATALOG, *POLL_TRIGGERS, Code.NO_PROBLEM)) == sorted(Code)
    assert all(
        code.endswith("StructureWarning") for code in list(Code)[list(Code).index(Code.REPLICA_DOWN) :]
    )


@pytest.mark.parametrize("ignored", [[], [M.hostname]])
def test_a_lost_quorum_is_reported_unless_the_host_is_left_out_of_the_analysis(ignored):
    member = master(
        M, replication_group_name="g", replication_group_member_state="ONLINE", has_group_quorum=False
    )
    found = codes(verdict(member, RecoveryIgnoreHostnameFilters=ignored))
    assert ((Code.GROUP_QUORUM_LOST, M) in found) is not bool(ignored)


def test_no_two_rules_report_the_same_finding():
    seen = set()
    for seed in range(1500):
        for cluster in generated_clusters(seed):
            found = Counter((finding.code, finding.server) for finding in apply_rules(*cluster))
            assert [identity for identity, count in found.items() if count > 1] == [], f"seed {seed}"
            seen |= {code for code, _ in found}
    assert len(seen) > 30


@pytest.mark.parametrize(
    ("code", "severity"),
    [
        (Code.SECOND_WRITER, Severity.CRITICAL),
        (Code.MASTER_WITH_STUCK_COMMITS, Severity.CRITICAL),
        (Code.MASTER_SINGLE_REPLICA_DEAD, Severity.ERROR),
        (Code.ERRANT_GTID, Severity.WARNING),
        (Code.DIFFERENT_GTID_MODES, Severity.INFO),
    ],
)
def test_the_consequence_sets_the_severity(code, severity):
    assert severity_of([Code.NO_PROBLEM, code]) is severity


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, []),
        (DOWN, [Code.REPLICA_DOWN]),
        (STOPPED, [Code.REPLICA_STOPPED]),
        (DUPLICATE, [Code.REPLICA_FAILED]),
        ({"waits_for_disk_space": True, "replication_lag_seconds": 99}, [Code.REPLICA_FAILED]),
        ({"replication_lag_seconds": 11}, [Code.REPLICA_LAGGING]),
        ({"replication_lag_seconds": 3605, "sql_delay_seconds": 3600}, []),
        ({"replication_lag_seconds": 3700, "sql_delay_seconds": 3600}, [Code.REPLICA_LAGGING]),
        ({"unreceived_seconds": 11}, [Code.REPLICA_FAILED]),
        ({"read_only": False}, [Code.WRITABLE_REPLICA]),
        ({"has_skipped_transaction": True}, [Code.REPLICA_DIFFERS]),
        ({**DOWN, **DOWNTIME}, []),
        ({**STOPPED, "maintenance": "me: backup"}, []),
        ({**DOWN, "is_downtimed": True, "downtime_reason": "lost-in-recovery"}, [Code.REPLICA_DOWN]),
    ],
)
def test_a_single_replica_has_its_own_finding(facts, expected):
    assert codes(verdict(*trio(**facts))) == [(code, R2) for code in expected]


def test_ignored_hosts_have_no_finding_of_their_own():
    assert not verdict(*trio(**DOWN), ProblemIgnoreHostnameFilters=["orders-3"])


def test_a_dead_master_is_one_finding_that_says_why_it_is_not_replaced():
    lost = {"receiver_state": ThreadState.OTHER, "last_io_errno": 2003, "last_io_error": "error connecting"}
    (finding,) = verdict(*trio(DOWN, lost, **lost), off=[RecoveriesDisabled(cluster_id="c")])
    assert finding.code is Code.DEAD_MASTER and "are disabled" in finding.reason
    assert commands_in(finding.remedy) == [f"orchestray -c enable-recoveries -a {M}"]
    assert not verdict(*trio(DOWN | DOWNTIME, lost, **lost))


def test_a_bad_outlook_is_a_finding_unless_the_operator_has_chosen_it():
    banned = {"promotion_rule": "must_not"}
    assert codes(verdict(*trio(None, banned, **banned))) == [(Code.NO_SUCCESSOR, M)]
    assert not verdict(*trio(None, banned, **banned), RecoverMasterClusterFilters=[])
    assert not verdict(*trio(None, banned, **DOWN, **DOWNTIME))
    assert codes(verdict(*trio(), off=[RecoveriesDisabled()])) == [(Code.FAILOVER_HELD_BACK, M)]
    assert not verdict(*trio(), off=[RecoveriesDisabled(ends_at="2099-01-01T00:00:00Z")])


def test_too_few_acknowledgers_after_a_failover_are_a_finding_unless_a_delay_causes_that():
    top, hangs = {**LOSSLESS, "semi_sync_master_clients": 1}, (Code.FAILOVER_BLOCKS_WRITES, M)
    assert codes(verdict(*trio(top, ACKS)[:2])) == [hangs]
    assert not verdict(*trio(top, ACKS, sql_delay_seconds=3600))


def test_no_downtime_hides_hanging_commits():
    top = {**LOSSLESS, "semi_sync_master_clients": 0, **DOWNTIME}
    found = verdict(*trio(top, ACKS | DOWN | DOWNTIME, **ACKS | DOWN | DOWNTIME))
    assert codes(found) == [(Code.COMMITS_BLOCKED, M)]


def test_no_downtime_hides_a_writable_replica_that_has_taken_writes():
    ours, theirs = (f"00020192-{part}-1111-1111-111111111111" for part in ("1111", "2222"))
    top = {"server_uuid": theirs, "executed_gtid_set": f"{theirs}:1", "gtid_mode": "ON"}
    writable = {**top, "server_uuid": ours, "read_only": False, "using_oracle_gtid": True, **DOWNTIME}
    assert not verdict(master(M, **top), replica(R2, M, **writable))
    writable["executed_gtid_set"] += f",{ours}:1"
    found = codes(verdict(master(M, **top), replica(R2, M, **writable)))
    assert {(Code.WRITABLE_REPLICA, R2), (Code.ERRANT_GTID, R2)} <= set(found)


def test_a_replica_whose_login_failed_in_a_failover_is_told_about_the_password():
    refused = {"receiver_state": ThreadState.OTHER, "last_io_errno": 1045, "last_io_error": "Access denied"}
    (finding,) = verdict(*trio(**refused, is_downtimed=True, downtime_reason="lost-in-recovery"))
    assert "password in the channel" in finding.remedy


def test_a_running_operation_explains_only_what_it_causes():
    servers = trio({"read_only": True}, None, **STOPPED)
    assert codes(verdict(*servers)) == [(Code.NO_WRITEABLE_MASTER, M), (Code.REPLICA_STOPPED, R2)]
    assert not verdict(*servers, recoveries=running("graceful-master-takeover", M, "MasterRecoveryGTID"))
    assert codes(verdict(*servers, recoveries=running("relocate", R2))) == [(Code.NO_WRITEABLE_MASTER, M)]


def test_a_replaced_master_belongs_to_its_cluster():
    def with_old(**facts):
        return verdict(master(R1), replica(R2, R1), master(M, **facts), deposed=[M])

    assert codes(with_old(**DOWN)) == [(Code.LOST_REPLICA, M)]
    assert codes(with_old()) == [(Code.SECOND_WRITER, M)]
    assert codes(with_old(read_only=True)) == [(Code.DEPOSED_MASTER, M)]
    (older,) = with_old(read_only=True, version="8.0.33", server_id=9)
    assert not commands_in(older.remedy) and older.remedy.startswith("upgrade")


def test_a_master_that_follows_its_deposed_predecessor_leaves_no_writer():
    recorded = replica(R1, M, cluster_record=replace(NO_CLUSTER_RECORD, master=R1))
    finding = verdict(recorded, master(M, read_only=True), replica(R2, M), deposed=[M])[0]
    assert finding.code is Code.NO_WRITEABLE_MASTER
    assert commands_in(finding.remedy)[:2] == [
        f"orchestray -c {name} -i {M}" for name in ("end-deposal", "set-writeable")
    ]


@pytest.mark.parametrize(
    ("facts", "missing"),
    [
        ({}, ""),
        ({"lacks_clone_plugin": True}, "lacks the clone plugin"),
        ({"version": "8.4.6", "is_co_master": False, "gtid_mode": "OFF"}, "does not use GTID"),
    ],
)
def test_a_command_is_shown_only_if_its_planner_accepts_it(facts, missing):
    servers = trio(None, {"server_id": 2, "replication_credentials_available": True}, **DUPLICATE | facts)
    finding = next(one for one in verdict(*servers) if one.code is Code.REPLICA_FAILED)
    names = [command.split()[2] for command in commands_in(finding.remedy)]
    assert names == (["start-replica"] if missing else ["rebuild", "start-replica"])
    assert missing in finding.remedy


@pytest.mark.parametrize(
    "query", ["CREATE USER a IDENTIFIED BY 's3cret'", "set password for a = PASSWORD('s3cret')"]
)
def test_an_error_never_quotes_a_password(query):
    text = without_passwords(f"Error 'Operation failed' on query. Default database: ''. Query: '{query}'")
    assert "s3cret" not in text and "Operation failed" in text


def test_the_remedy_of_a_dead_master_is_the_planners():
    banned = {"promotion_rule": "must_not", "receiver_state": ThreadState.OTHER, "last_io_errno": 2003}
    (finding,) = verdict(*trio(DOWN, banned, **banned))
    assert commands_in(finding.remedy) == [f"orchestray -c register-candidate -i {R1} -R neutral"]
    assert "must_not" in finding.reason and "register-candidate" not in finding.reason


def test_a_dead_replica_is_retired_instead_of_forgotten():
    (finding,) = verdict(*trio(**DOWN))
    assert commands_in(finding.remedy) == [f"orchestray -c retire -i {R2}"]


@pytest.mark.parametrize(("idle_seconds", "is_blocked"), [(0, False), (5, True)])
def test_commits_that_finish_are_not_called_blocked(idle_seconds, is_blocked):
    top = {**LOSSLESS, "semi_sync_master_clients": 1, "binlog_coordinates_stale_seconds": idle_seconds}
    returned = replica(R1, M, **ACKS, **DOWN)
    listed = ReportedReplica(server_id=returned.server_id)
    found = verdict(master(M, **top, registered_replicas=(listed,)), returned)
    assert any("SemiSyncCommitsBlocked" in finding.code for finding in found) is is_blocked


class Log:
    def __init__(self, *servers):
        self.lines, self.sent = [], []
        self.inventory = inventory_with(*map(self._poll_of, servers))
        self._log = finding_log.FindingLog(
            self.inventory,
            settings,
            self._read_blockers,
            lambda _kind, message, *_: self.lines.append(message),
            lambda finding, _cluster, has_ended: self.sent.append((finding.code, has_ended)),
        )

    @staticmethod
    def _poll_of(server):
        is_up = server.last_check_outcome is CheckOutcome.OK
        return Observation(
            key=server.key, outcome=server.last_check_outcome, instance=server if is_up else None
        )

    async def _read_blockers(self):
        return RecoveryBlockers()

    async def sees(self, *servers):
        self.inventory.observe(list(map(self._poll_of, servers)), now=time.monotonic(), utc=UTC)
        self.inventory.findings(time.monotonic())
        await self._log.update()
        return [line.split(" (")[0] for line in self.lines]


async def test_a_finding_is_logged_once_it_has_lasted_and_when_it_ends(monkeypatch):
    log = Log(*trio())
    assert await log.sees(replica(R2, M, **STOPPED)) == []
    assert await log.sees(replica(R2, M)) == []
    monkeypatch.setattr(finding_log, "SETTLE_SECONDS", 0.0)
    began = f"{Code.REPLICA_FAILED}: {R2}"
    assert await log.sees(replica(R2, M, **DUPLICATE)) == await log.sees() == [began]
    assert "error 1062: Duplicate entry" in log.lines[0]
    assert await log.sees(replica(R2, M)) == [began, f"{R2}: {Code.REPLICA_FAILED} has ended"]
    assert log.sent == [(Code.REPLICA_FAILED, False), (Code.REPLICA_FAILED, True)]


async def test_the_failure_of_a_master_is_logged_at_once_and_ends_when_it_is_forgotten():
    log = Log(master(M))
    await log.sees()
    assert await log.sees(replace(master(M), **DOWN)) == [f"{Code.DEAD_MASTER_WITHOUT_REPLICAS}: {M}"]
    log.inventory.forget([M], time.monotonic())
    assert (await log.sees())[1:] == [f"{M}: {Code.DEAD_MASTER_WITHOUT_REPLICAS} has ended"]


async def test_lossy_semi_sync_is_logged_until_it_is_fixed(monkeypatch):
    monkeypatch.setattr(finding_log, "SETTLE_SECONDS", 0.0)
    log = Log(*trio(**ACKS))
    assert await log.sees() == [f"{Code.SEMI_SYNC_NOT_LOSSLESS}: {M}"]
    assert (await log.sees(replica(R2, M)))[1:] == [f"{M}: {Code.SEMI_SYNC_NOT_LOSSLESS} has ended"]


def test_a_server_that_is_being_added_raises_nothing_until_its_rebuild_fails():
    empty = master(M, read_only=True, executed_gtid_set="")
    assert not verdict(empty)
    copying = replace(empty, is_downtimed=True, downtime_kind=DowntimeKind.REBUILD, **DOWN)
    (rebuild,) = running("rebuild", M)
    elsewhere = replace(rebuild, analysis_entry=replace(rebuild.analysis_entry, cluster_id="other/1"))
    assert not verdict(copying, recoveries=(elsewhere,))
    assert codes(verdict(copying)) == [(Code.LOST_REPLICA, M)]


TIMEOUTS = pytest.mark.parametrize(
    "outcome", [CheckOutcome.FAILED, CheckOutcome.STALLED, CheckOutcome.SILENT]
)


@TIMEOUTS
def test_the_findings_of_a_replica_outlast_a_poll_that_times_out(outcome):
    broken = {**DUPLICATE, "has_skipped_transaction": True}
    before = codes(verdict(*trio(**broken)))
    after = verdict(*trio(**broken, last_check_outcome=outcome))
    assert {(Code.REPLICA_FAILED, R2), (Code.REPLICA_DIFFERS, R2)} <= set(before) <= set(codes(after))
    (down,) = (finding for finding in after if finding.code is Code.REPLICA_DOWN)
    assert "start it" not in down.remedy


@TIMEOUTS
def test_a_master_that_has_lost_data_is_still_reported_when_its_poll_times_out(outcome):
    members = (Member(key=M, role=Role.MASTER), Member(key=R2, state=MemberState.DIVERGED))
    lost = {"cluster_record": ClusterRecord(master=M, members=members, writes=WriteState.WRITABLE)}
    assert (Code.MASTER_LOST_DATA, M) in codes(verdict(*trio(lost | {"last_check_outcome": outcome})))


def test_a_replica_that_a_failover_has_detached_has_one_finding():
    members = (Member(key=M, role=Role.MASTER), Member(key=R1), Member(key=R2))
    top = {"cluster_record": ClusterRecord(master=M, members=members, writes=WriteState.WRITABLE)}
    lost = {"is_downtimed": True, "downtime_reason": LOST_IN_RECOVERY, "receiver_state": ThreadState.OTHER}
    detached = replica(R2, InstanceKey("//old", 3306), **lost)
    (finding,) = (found for found in verdict(*trio(top)[:2], detached) if found.server == R2)
    assert finding.code is Code.LOST_REPLICA and f"`orchestray -c rejoin -i {R2}`" in finding.remedy


def test_held_back_restarts_are_reported_even_while_the_replica_is_downtimed():
    failed = {"has_failed_reconnect": True, "receiver_state": ThreadState.OTHER, "last_io_errno": 1045}
    (finding,) = verdict(*trio(**failed, **DOWNTIME))
    assert finding.code is Code.RESTARTS_HELD_BACK
    assert f"`orchestray -c untag -i {R2} -t did-not-reconnect`" in finding.remedy
    assert not verdict(*trio(has_failed_reconnect=True))
