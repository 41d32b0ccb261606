"""Every promotion key, set globally and per cluster, against failover, takeover, dry run and rehearsal."""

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
from tests.support.changes.operated import operating
from tests.support.mysql.replica_setup import dialect, reconfigure, replicate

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


def as_it_is(_world):
    return ExitStack()


def with_unfit_co_master(world):
    replicate(world.topology, world.master, world.replicas[0])
    reconfigure(world.replicas[0], dialect(world.master).change_options({"DELAY": "3600"}))
    return ExitStack()


def with_backlog(world):
    locks = ExitStack()
    for replica in world.replicas:
        locks.push(world.block_applier(replica))
    world.write(1)
    return locks


@dataclass(frozen=True)
class Row:
    key: str
    value: object
    arrange: object = as_it_is
    takeover: str = ""
    """Why a takeover is refused whatever the key says, because it is stricter."""
    is_predictable: bool = True


ROWS = (
    Row("PromotionIgnoreHostnameFilters", ["."]),
    Row("PreventCrossDataCenterMasterFailover", True),
    Row("PreventCrossRegionMasterFailover", True),
    Row("FailMasterPromotionOnLagMinutes", 1),
    Row("CoMasterRecoveryMustPromoteOtherCoMaster", True, with_unfit_co_master, "only its co-master"),
    Row("FailMasterPromotionIfSQLThreadNotUpToDate", True, with_backlog, "is blocked", is_predictable=False),
)
APPLY = "ApplyMySQLPromotionAfterMasterFailover"


def test_every_promotion_key_is_covered():
    assert {key for key in BY_CLUSTER if re.search("Promot|Prevent", key)} == {
        APPLY,
        *(row.key for row in ROWS),
    }


def configure(node, key, value, scope):
    """``scope`` is the name of a cluster, or "" for all."""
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
        return [(view, one) for view in node.views() for one in view.findings if one.actionable]

    await node.until(failures)
    return await node.coordinator.recover_now(*failures()[0])


@pytest.mark.parametrize(
    "row", [pytest.param(row, id=row.key, marks=[pytest.mark.long] * bool(row.takeover)) for row in ROWS]
)
async def test_a_key_refuses_every_kind_of_promotion(make_cluster, tmp_path, row):
    world = make_cluster(replicas=2 if row.takeover else 1)
    master, scopes = world.master, ("", str(world.master.key))
    with row.arrange(world) as arrangement:
        async with operating(world.topology, tmp_path, **BASE) as operate:
            node = operate.node
            await node.until(lambda: all(node.seen(key).region for key in node.keys))
            for scope in scopes:
                configure(node, row.key, row.value, scope)
                for name in TAKEOVERS:
                    for dry_run in (True, False):
                        assert (row.takeover or row.key) in await refusal_of(
                            operate(name, master, dry_run=dry_run)
                        )
                assert (row.key in str(rehearsal(node).decided)) is row.is_predictable
            configure(node, row.key, row.value, "another-cluster")
            assert row.takeover or (await operate(TAKEOVERS[0], master, dry_run=True)).plan.steps

            master.kill()
            for scope in scopes:
                configure(node, row.key, row.value, scope)
                assert row.key in await refusal_of(recover(node))
                for dry_run in {row.is_predictable, False}:
                    assert row.key in await refusal_of(
                        operate("force-master-failover", master, dry_run=dry_run)
                    )
            assert not world.writable()
            arrangement.close()
            configure(node, row.key, row.value, "another-cluster")
            assert [await recover(node)] == [server.key for server in world.writable()]


@pytest.mark.long
@pytest.mark.parametrize("scope", ["", "*"], ids=["global", "per cluster"])
async def test_only_a_failover_leaves_its_successor_read_only(make_cluster, tmp_path, scope):
    world = make_cluster(replicas=1)
    first, second = world.topology.servers
    async with operating(world.topology, tmp_path, **BASE) as operate:
        configure(operate.node, APPLY, False, scope)
        await operate(TAKEOVERS[0], first)
        assert world.writable() == [second]
        second.kill()
        plan = (await operate("force-master-failover", second, dry_run=True)).plan
        assert StepKind.OPEN not in {step.kind for step in (*plan.steps, *rehearsal(operate.node).steps)}
        assert await recover(operate.node) == first.key and not world.writable()
