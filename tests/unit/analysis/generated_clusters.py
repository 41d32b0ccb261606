"""Draws small clusters in which several things are wrong at once."""

import random
from dataclasses import replace

from services.analysis import analyze
from services.analysis.families import families_of
from services.model.channel import Channel
from services.model.commit_wait import CommitWait, WaitCause
from services.model.downtime_kinds import LOST_IN_RECOVERY, DowntimeKind
from services.model.instance import CheckOutcome, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.cluster_record import ClusterRecord, Member, Role, WriteState
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.policies.analysis import analysis_policy
from tests.unit.analysis.verdicts import ACKS, DOWN, DOWNTIME, DUPLICATE, STOPPED
from tests.unit.api.memory_node import NOW, R1, R2, M, master, replica, settings
from tests.unit.planning.builders import LOSSLESS

_R3 = InstanceKey("r3", 3306)
_GROUP = {"replication_group_name": "g", "configured_group": "g"}
_BROKEN = Channel(
    master_key=M, applier_state=ThreadState.STOPPED, last_sql_errno=1062, last_sql_error="Duplicate"
)
_FACTS = (
    DOWN, DOWNTIME, DUPLICATE, STOPPED, ACKS, LOSSLESS, LOSSLESS,
    {"read_only": True}, {"read_only": True}, {"read_only": False}, {"read_only": False},
    {"last_check_outcome": CheckOutcome.STALLED}, {"last_check_outcome": CheckOutcome.SILENT},
    {"last_check_outcome": CheckOutcome.DENIED},
    {"master_key": NO_KEY}, {"master_key": NO_KEY}, {"master_key": R1}, {"master_key": R2},
    {"master_key": InstanceKey(f"//{M.hostname}", M.port)},
    {"receiver_state": ThreadState.STOPPED}, {"receiver_state": ThreadState.OTHER, "last_io_errno": 2003},
    {"is_downtimed": True, "downtime_reason": LOST_IN_RECOVERY},
    {"is_downtimed": True, "downtime_kind": DowntimeKind.REBUILD},
    {"commit_wait": CommitWait(WaitCause.ACKNOWLEDGEMENT, 3, 5)},
    {"semi_sync_master_enabled": True, "semi_sync_master_status": False, "semi_sync_master_wait_count": 1},
    {"unreceived_seconds": 99}, {"replication_lag_seconds": 99}, {"has_skipped_transaction": True},
    {"missing_sources": "outside:3306"},
    {"channels": (replace(_BROKEN, name="a"), replace(_BROKEN, name="b"))},
    {**_GROUP, "replication_group_member_state": "ONLINE"},
    {**_GROUP, "replication_group_member_state": "ONLINE", "has_group_quorum": False},
    {**_GROUP, "replication_group_member_state": "ERROR"},
    {**_GROUP, "replication_group_member_state": "RECOVERING"},
)  # fmt: skip


def generated_clusters(seed):
    """Yield the arguments of ``judge`` for each cluster of one topology."""
    rng = random.Random(seed)
    keys = (R1, R2, _R3)[: rng.randint(1, 3)]
    members = (Member(key=M, role=Role.MASTER), *(Member(key=key, role=Role.REPLICA) for key in keys))
    record = ClusterRecord(master=M, members=members, writes=WriteState.WRITABLE)
    servers = []
    for server in (master(M), *(replica(key, M) for key in keys)):
        facts = {
            name: value for drawn in rng.sample(_FACTS, rng.randint(0, 3)) for name, value in drawn.items()
        }
        servers.append(replace(server, cluster_record=record, **facts))
    deposed = frozenset(key for key in keys if rng.random() < 0.15)
    identity = ClusterIdentity(id="c", master_key=M, deposed=deposed)
    topology = derive(servers, [identity], TreePolicy(), NOW)
    durability = rng.choice(("unmanaged", "lossless"))
    policy = analysis_policy(settings(RecoverMasterClusterFilters=["*"], DurabilityPolicy=durability))
    entries = {entry.analyzed_instance_key: entry for entry in analyze(topology, policy)}
    for family in families_of(topology):
        yield family, topology, entries, policy
