"""A simulated cluster in a node's inventory, for tests of the cluster record and the gates."""

from dataclasses import replace

from services.analysis import AnalysisPolicy
from services.analysis.restored_masters import check_write_gate
from services.cluster_record.external_changes import successor_of
from services.cluster_record.updates import stray_members
from services.cluster_record.write_gate import WriteReason
from services.model.cluster import ClusterIdentity
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.keys import NO_KEY
from services.monitoring.inventory import Inventory
from services.monitoring.policy import InventoryPolicy
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.rehearsal import rehearse
from services.planning.operations.kinds import plan_operation
from services.planning.operations.request import OperationPolicy, OperationRequest
from services.planning.step_kinds import StepKind
from tests.unit.planning import builders
from tests.unit.planning.builders import key, transactions

BOOTED = {"read_only": True, "started_at": 5000}
DETACHED = {
    "master_key": NO_KEY,
    "master_uuid": "",
    "using_oracle_gtid": False,
    "receiver_state": ThreadState.NO_THREAD,
    "applier_state": ThreadState.NO_THREAD,
}
OTHER_UUID = "99999999-9999-9999-9999-999999999999"


class Site:
    """A cluster of master m and, by default, replicas a and b. All servers are polled after every change."""

    def __init__(self, replicas="ab", *, repairs=False, **master):
        self.inventory = Inventory(
            InventoryPolicy(analysis=AnalysisPolicy(recover_non_writeable_master=repairs))
        )
        self.now, self.down, self.identities = 100.0, set(), {}
        usual = {"started_at": 1000, "uptime_seconds": 5000, "sync_binlog": 1, "sync_relay_log": 1}
        self.servers = {
            "m": builders.master(**usual | master),
            **{
                name: builders.replica(
                    name, receiver_state=ThreadState.RUNNING, seconds_behind_master=0, **usual
                )
                for name in replicas
            },
        }
        for name in self.servers:
            self.inventory.add(key(name), self.now)
        self.identify("m")
        self.poll()

    def identify(self, master, cluster_id=None):
        cluster_id = cluster_id or master
        self.identities[cluster_id] = ClusterIdentity(id=cluster_id, master_key=key(master))
        self.inventory.set_identities(self.identities.values())

    def poll(self, seconds=1.0):
        self.now += seconds
        seen = [
            Observation(key=key(name), outcome=CheckOutcome.REFUSED)
            if name in self.down
            else Observation(key=key(name), outcome=CheckOutcome.OK, instance=replace(server, seen_at=0.0))
            for name, server in self.servers.items()
        ]
        self.inventory.observe(seen, now=self.now, utc="2026-11-23T08:00:00Z")
        self.inventory.findings(self.now)

    def set(self, name, executed=None, **facts):
        if executed is not None:
            facts["executed_gtid_set"] = transactions(executed)
        self.servers[name] = replace(self.servers[name], **facts)
        self.down.discard(name)
        self.poll()

    def kill(self, name):
        self.down.add(name)
        self.poll()

    def wait(self, seconds):
        self.poll()
        self.poll(seconds)

    @property
    def topology(self):
        return self.inventory.topology(self.now)

    def __getitem__(self, name):
        return self.topology.instances[key(name)]

    def failed_conditions(self, reason=WriteReason.RESTARTED, name="m"):
        return {
            objection.kind for objection in check_write_gate(reason, self[name], self.topology).objections
        }

    def successor(self, name="m"):
        """Return the key of the server that has replaced this master from outside, or None."""
        new = successor_of(self[name], self.topology)
        return new and new.key

    def finding(self, name="m"):
        return next(
            finding
            for finding in self.inventory.analysis(self.now)
            if finding.analyzed_instance_key == key(name)
        )

    @property
    def cluster(self):
        return self._cluster_of("m")

    def _cluster_of(self, name):
        cluster = self.topology.cluster_of(key(name))
        return self.topology.instances_of(cluster), stray_members(cluster, self.topology)

    def failover(self, master="m", **policy):
        members, strays = self._cluster_of(master)
        replicas = self.topology.replicas_of(key(master))
        return rehearse(
            "m", self[master], replicas, PromotionPolicy(**policy), members, strays=strays
        ).decided

    def request(self, name, server="m", other=None):
        request = OperationRequest(name=name, key=key(server), other=key(other) if other else NO_KEY)
        return plan_operation(request, sum(self.cluster, ()), OperationPolicy())


def makes_writable(plan):
    return any(step.kind is StepKind.MAKE_WRITABLE for step in plan.steps)
