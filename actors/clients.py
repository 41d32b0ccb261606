"""One client class per actor, declaring every call between actors and its timeout.

Each declaration refers to the actor's method, so the type checker knows the arguments and the result. The
actors are imported only for type checking, because a probe calls Topology but must not load its code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from actors.actor_names import GATEWAY, LEADER, TOPOLOGY
from actors.handles import ActorClient, RemoteMethodFactory
from actors.packed import packed
from services.model.keys import InstanceKey

if TYPE_CHECKING:
    from actors.gateway.gateway_actor import Gateway
    from actors.gateway.push import Push
    from actors.leader.leader_actor import LeaderActor
    from actors.probe import Probe
    from actors.topology.topology_actor import TopologyActor
    from services.changes.cluster_view import ClusterView


_SERVERS_PER_SECOND = 500

_topology: RemoteMethodFactory[TopologyActor] = RemoteMethodFactory()
_leader: RemoteMethodFactory[LeaderActor] = RemoteMethodFactory()
_gateway: RemoteMethodFactory[Gateway] = RemoteMethodFactory()
_probe: RemoteMethodFactory[Probe] = RemoteMethodFactory()


class TopologyClient(ActorClient["TopologyActor"]):
    def __init__(self) -> None:
        super().__init__(TOPOLOGY)

    stop = _topology(lambda topology: topology.stop, seconds=8.0)

    # for probes
    assignment = _topology(lambda topology: topology.assignment, seconds=2.0)
    report = _topology(lambda topology: topology.report, seconds=5.0)
    # A batch that times out is resent in full, which would add to the overload that has delayed it.
    report_paced = _topology(lambda topology: topology.report, seconds=20.0)

    # for the Leader
    events = _topology(lambda topology: topology.events, seconds=2.0)
    promoted = _topology(lambda topology: topology.promoted, seconds=2.0)
    require_gtids = _topology(lambda topology: topology.require_gtids, seconds=10.0)
    set_write_state = _topology(lambda topology: topology.set_write_state, seconds=2.0)
    witnessed = _topology(lambda topology: topology.witnessed, seconds=2.0)
    disputed = _topology(lambda topology: topology.disputed, seconds=2.0)
    changed = _topology(lambda topology: topology.changed, seconds=2.0)
    found_here = _topology(lambda topology: topology.found_here, seconds=2.0)
    learn = _topology(lambda topology: topology.learn, seconds=2.0)
    view_of = _topology(lambda topology: topology.view_of, seconds=2.5)

    async def leading(self, is_leader: bool, *, seconds: float = 2.0) -> str:
        """Report whether this node is the leader, and return Topology's run id. Also checks liveness."""
        return await self.call(lambda topology: topology.leading, seconds, is_leader)

    async def fresh_view_of(
        self, key: InstanceKey, others: tuple[InstanceKey, ...], *, heartbeat_seconds: float
    ) -> ClusterView:
        """Return a newly polled view of the cluster. Topology waits about one heartbeat for the polls."""
        return await self.call(lambda topology: topology.fresh_view_of, 2.0 + heartbeat_seconds, key, others)

    # for the Leader and gateways
    synchronise = _topology(lambda topology: topology.synchronise, seconds=2.0)

    # for gateways
    snapshot = _topology(lambda topology: topology.snapshot, seconds=2.0)
    first_snapshot = _topology(
        lambda topology: topology.snapshot, seconds=20.0
    )  # a large fleet takes seconds
    listener_files = _topology(lambda topology: topology.listener_files, seconds=2.0)
    discover = _topology(lambda topology: topology.discover, seconds=20.0)
    refresh = _topology(lambda topology: topology.refresh, seconds=20.0)
    locate_errant = _topology(lambda topology: topology.locate_errant, seconds=90.0)
    read_setup = _topology(lambda topology: topology.read_setup, seconds=20.0)
    count_clients = _topology(lambda topology: topology.count_clients, seconds=8.0)
    test_replication_login = _topology(lambda topology: topology.test_replication_login, seconds=30.0)
    report_proxies = _topology(lambda topology: topology.report_proxies, seconds=2.0)
    forget = _topology(lambda topology: topology.forget, seconds=10.0)
    forget_cluster = _topology(lambda topology: topology.forget_cluster, seconds=10.0)
    follow_promotion = _topology(lambda topology: topology.follow_promotion, seconds=10.0)
    hostname_resolves = _topology(lambda topology: topology.hostname_resolves, seconds=10.0)
    reset_hostname_resolves = _topology(lambda topology: topology.reset_hostname_resolves, seconds=10.0)
    reload = _topology(lambda topology: topology.reload, seconds=10.0)


class LeaderClient(ActorClient["LeaderActor"]):
    def __init__(self) -> None:
        super().__init__(LEADER)

    stop = _leader(lambda leader: leader.stop, seconds=8.0)

    # for Topology
    receive_findings = _leader(lambda leader: leader.receive_findings, seconds=2.0)
    fence_deposed = _leader(lambda leader: leader.fence_deposed, seconds=2.0)
    stand_by = _leader(lambda leader: leader.stand_by, seconds=2.0)
    masters = _leader(lambda leader: leader.masters, seconds=2.0)
    agree = _leader(lambda leader: leader.agree, seconds=6.0)  # longer than the slowest raft proposal

    # for Topology and gateways
    register = _leader(lambda leader: leader.register, seconds=10.0)
    adopt_configuration = _leader(lambda leader: leader.adopt_configuration, seconds=10.0)

    # for gateways
    follow = _leader(lambda leader: leader.follow, seconds=2.0)
    recover = _leader(lambda leader: leader.recover, seconds=120.0)
    operate = _leader(lambda leader: leader.operate, seconds=120.0)
    cancel_operation = _leader(lambda leader: leader.cancel_operation, seconds=10.0)
    submit_masters = _leader(lambda leader: leader.submit_masters, seconds=30.0)
    acknowledge = _leader(lambda leader: leader.acknowledge, seconds=10.0)
    end_deposal = _leader(lambda leader: leader.end_deposal, seconds=10.0)
    reelect = _leader(lambda leader: leader.reelect, seconds=10.0)
    stand = _leader(lambda leader: leader.stand, seconds=10.0)
    raft_yield = _leader(lambda leader: leader.raft_yield, seconds=10.0)
    raft_change_member = _leader(lambda leader: leader.raft_change_member, seconds=10.0)
    raft_snapshot = _leader(lambda leader: leader.raft_snapshot, seconds=10.0)


class GatewayClient(ActorClient["Gateway"]):
    """Client for the head node's gateway, or for a worker node's gateway if a name is given."""

    def __init__(self, name: str = GATEWAY) -> None:
        super().__init__(name)

    stop = _gateway(lambda gateway: gateway.stop, seconds=8.0)
    lead = _gateway(lambda gateway: gateway.lead, seconds=2.0)
    announce_writer = _gateway(lambda gateway: gateway.announce_writer, seconds=2.0)
    heartbeat = _gateway(lambda gateway: gateway.heartbeat, seconds=0.5)
    hangs = _gateway(lambda gateway: gateway.hangs, seconds=2.0)
    read = _gateway(lambda gateway: gateway.read, seconds=10.0)
    reload = _gateway(lambda gateway: gateway.reload, seconds=8.0)

    async def push(self, push: Push) -> int:
        """Allow a full push time for its size. If it timed out, the next one would be a full push too."""
        return await self.call(
            lambda gateway: gateway.push, 2.0 + push.size / _SERVERS_PER_SECOND, packed(push)
        )


class ProbeClient(ActorClient["Probe"]):
    assign = _probe(lambda probe: probe.assign, seconds=2.0)
    poll = _probe(lambda probe: probe.poll, seconds=2.0)
    hold = _probe(lambda probe: probe.hold, seconds=2.0)
    prefer = _probe(lambda probe: probe.prefer, seconds=2.0)
