"""Creates the configured kind of election and the matching store.

Without raft, the election uses a lease in the store, and the store is written directly. With raft, the member
runs in the Leader's process, so a Leader that hangs or dies also loses leadership. Topology writes to the
raft log through ``LeaderActor.agree``.
"""

from __future__ import annotations

from collections.abc import Callable

from actors.leader.raft_callbacks import RaftCallbacks
from actors.spec import NodeSpec
from services.config import Settings
from services.leadership.election.election import Election
from services.leadership.election.lease_election import LeaseElection
from services.leadership.election.node_heartbeat import NodeHeartbeat
from services.leadership.election.raft_election import RaftElection
from services.leadership.raft.from_settings import http_uri, raft_config, shared_http_uri
from services.leadership.replicated_store.store import make_replicated_store
from services.recovery.silent_master.member_views import Disputed, FailureQuorum
from services.store.backend import backend_of
from services.store.nodes import NodeRow
from services.store.store import Store
from services.version import VERSION


async def join_election(
    spec: NodeSpec, settings: Settings, store: Store, callbacks: RaftCallbacks
) -> tuple[Election, Store]:
    """Join the election. The caller must hold the node lock. Raises RaftConfigurationError or StoreError."""
    if not settings.RaftEnabled:
        lease = LeaseElection(
            store.database,
            spec.node_id,
            length=settings.LeaseMilliseconds / 1000,
            renew=settings.LeaseRenewMilliseconds / 1000,
            holds_node_lock=True,
        )
        return lease, store
    election = RaftElection(
        raft_config(settings),
        store.database,
        uri=http_uri(settings),
        prepare=callbacks.prepare,
        applied=callbacks.applied,
        answer=callbacks.answer,
    )
    await election.start()
    return election, make_replicated_store(store, election.propose)


def create_member_views(
    election: Election, settings: Callable[[], Settings], disputed: Disputed
) -> FailureQuorum | None:
    """Return an object that asks all raft members for their view of a master, or None without raft."""
    if not isinstance(election, RaftElection):
        return None
    node = election.node

    async def ask(question: bytes, seconds: float, heard: Callable[[str, bytes], bool]) -> None:
        await node.query(question, seconds=seconds, on_reply=heard)

    return FailureQuorum(lambda: node.voters, node.config.node_id, ask, settings, disputed)


def create_heartbeat(spec: NodeSpec, settings: Settings, store: Store) -> NodeHeartbeat:
    me = NodeRow(
        node_id=spec.node_id,
        host=spec.hostname,
        token=spec.token,
        uri=shared_http_uri(settings, spec.hostname),
        version=VERSION,
        backend=backend_of(settings).endpoint,
    )
    return NodeHeartbeat(store.nodes, me)
