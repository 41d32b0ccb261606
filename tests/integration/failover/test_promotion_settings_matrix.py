"""Every promotion setting, global and per cluster, in a failover, takeover, dry run and rehearsal."""

import re
import time
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from services.changes.errors import ChangeRefusedError
from services.config import settings_for_demo
from services.config.cluster_settings import BY_CLUSTER
from services.planning.step_kinds import StepKind
from services.recovery.failover.outlook import simulate_master_failure
from tests.support.changes.operation_runner import operation_runner
from tests.support.mysql.replica_setup import dialect, reconfigure, replicate

pytestmark = pytest.mark.long

TAKEOVERS = ("graceful-master-takeover-auto", "force-master-failover")
BASE = {
    "DetectDataCenterQuery": "SELECT @@port",
    "DetectRegionQuery": "SELECT @@port",
    "ReplicationLagQuery": "SELECT 600",
    "ReasonableMaintenanceReplicationLagSeconds": 6000,
    "InstanceBulkOperationsWaitTimeoutSeconds": 1,
    "CoMasterRecoveryMustPromoteOtherCoMaster": False,
    "RecoverMasterClusterFilters": [],
}


def unchanged(_world):
    return ExitStack()


def with_unfit_co_master(harness):
    replicate(harness.topology, harness.master, harness.replicas[0])
    reconfigure(harness.replicas[0], dialect(harness.master).change_options({"DELAY": "3600"}))
    return ExitStack()


def with_backlog(harness):
    locks = ExitStack()
    for replica in harness.replicas:
        locks.push(harness.block_applier(replica))
    harness.write(1)
    return locks


@dataclass(frozen=True)
class SettingCase:
    key: str
    value: object
    arrange: object = unchanged
    takeover: str = ""
    """The reason why a takeover, which is stricter, is refused regardless of the setting."""
    is_predictable: bool = True


CASES = (
    SettingCase("PromotionIgnoreHostnameFilters", ["."]),
    SettingCase("PreventCrossDataCenterMasterFailover", True),
    SettingCase("PreventCrossRegionMasterFailover", True),
    SettingCase("FailMasterPromotionOnLagMinutes", 1),
    SettingCase("CoMasterRecoveryMustPromoteOtherCoMaster", True, with_unfit_co_master, "only its co-master"),
    SettingCase(
        "FailMasterPromotionIfSQLThreadNotUpToDate", True, with_backlog, "is blocked", is_predictable=False
    ),
)
APPLY = "ApplyMySQLPromotionAfterMasterFailover"


def test_every_promotion_setting_has_a_test_case():
    assert {key for key in BY_CLUSTER if re.search("Promot|Prevent", key)} == {
        APPLY,
        *(case.key for case in CASES),
    }


def configure(node, key, value, scope):
    """Set a key for the cluster named ``scope``, or for all clusters if ``scope`` is empty."""
    given = {"ClusterSettings": {scope: {key: value}}} if scope else {key: value}
    read = settings_for_demo(Path("unused.db"), overrides=BASE | given).settings
    node.settings = replace(node.settings, **{name: getattr(read, name) for name in (key, "ClusterSettings")})


def rehearsal(node):
    topology = node.inventory.topology(time.monotonic())
    return simulate_master_failure(topology.cluster_of(node.master), topology, node.settings).rehearsal


async def refusal_of(request):
    with pytest.raises(ChangeRefusedError) as refusal:
        await request
    return str(refusal.value)


async def recover(node):
    def failures():
        return [(view, finding) for view in node.views() for finding in view.findings if finding.actionable]

    await node.until(failures)
    return await node.coordinator.recover_now(*failures()[0])


@pytest.mark.parametrize(
    "case",
    [pytest.param(case, id=case.key, marks=[pytest.mark.long] * bool(case.takeover)) for case in CASES],
)
async def test_a_promotion_setting_refuses_every_kind_of_promotion(make_cluster, tmp_path, case):
    harness = make_cluster(replicas=2 if case.takeover else 1)
    master, scopes = harness.master, ("", str(harness.master.key))
    with case.arrange(harness) as arrangement:
        async with operation_runner(harness.topology, tmp_path, **BASE) as operate:
            node = operate.node
            await node.until(lambda: all(node.seen(key).region for key in node.keys))
            for scope in scopes:
                configure(node, case.key, case.value, scope)
                for name in TAKEOVERS:
                    for dry_run in (True, False):
                        assert (case.takeover or case.key) in await refusal_of(
                            operate(name, master, dry_run=dry_run)
                        )
                assert (case.key in str(rehearsal(node).decided)) is case.is_predictable
            configure(node, case.key, case.value, "another-cluster")
            assert case.takeover or (await operate(TAKEOVERS[0], master, dry_run=True)).plan.steps

            master.kill()
            for scope in scopes:
                configure(node, case.key, case.value, scope)
                assert case.key in await refusal_of(recover(node))
                for dry_run in {case.is_predictable, False}:
                    assert case.key in await refusal_of(
                        operate("force-master-failover", master, dry_run=dry_run)
                    )
            assert not harness.writable()
            arrangement.close()
            configure(node, case.key, case.value, "another-cluster")
            assert [await recover(node)] == [server.key for server in harness.writable()]


@pytest.mark.parametrize("scope", ["", "*"], ids=["global", "per cluster"])
async def test_disabling_apply_promotion_affects_failovers_but_not_takeovers(make_cluster, tmp_path, scope):
    harness = make_cluster(replicas=1)
    first, second = harness.topology.servers
    async with operation_runner(harness.topology, tmp_path, **BASE) as operate:
        configure(operate.node, APPLY, False, scope)
        await operate(TAKEOVERS[0], first)
        assert harness.writable() == [second]
        second.kill()
        plan = (await operate("force-master-failover", second, dry_run=True)).plan
        assert StepKind.MAKE_WRITABLE not in {
            step.kind for step in (*plan.steps, *rehearsal(operate.node).steps)
        }
        assert await recover(operate.node) == first.key and not harness.writable()
