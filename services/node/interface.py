"""What the API needs from the node it runs in, and nothing more.

`Node` is the seam between the HTTP interface and the actors: the gateway implements it, tests
implement it in memory. It guarantees:

- Reads are synchronous and answered from caches: no actor call, no query, and all fields of a reply are of
  the same moment. Only what the store holds (`StoreReads`) is read with a query, and so is async.
- Changes are async, are bounded in time by the implementer, and end in a value or in a `NodeError`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, TypeVar

from services.analysis import ReplicationAnalysis
from services.analysis.changelog import AnalysisChangelog
from services.config import Secret, Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import Past
from services.monitoring.measuring.samples import Samples
from services.node.events import EventLog
from services.node.status import ActingNode, NodeStatus
from services.node.store_reads import StoreReads
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.registrations import Request
from services.store.recoveries import RecoveryFilter

__all__ = ["Node"]

T = TypeVar("T")


class Node(Protocol):
    """The node behind the API; the module's docstring has its guarantees."""

    # reads, from caches

    @property
    def settings(self) -> Settings: ...

    @property
    def configuration_warnings(self) -> tuple[str, ...]: ...

    @property
    def topology(self) -> Topology:
        """The newest snapshot: the same object until something in it changes, so replies are cached by it."""
        ...

    @property
    def analysis(self) -> tuple[ReplicationAnalysis, ...]:
        """The analysis of that snapshot; the same object until it changes."""
        ...

    @property
    def global_recoveries_enabled(self) -> bool: ...

    def status(self) -> NodeStatus: ...

    def acting(self) -> ActingNode: ...

    @property
    def events(self) -> EventLog: ...

    @property
    def store(self) -> StoreReads: ...

    @property
    def changelog(self) -> AnalysisChangelog: ...

    @property
    def measured(self) -> Samples: ...

    @property
    def past(self) -> Past: ...

    # reads, from a server: bounded in time by the implementer

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        """Names of the server's binary logs in which its errant transactions are, oldest first.

        Raises RefusedError if there are none, or if they cannot be located.
        """
        ...

    # forwarding changes

    async def forwarding_secret(self) -> Secret:
        """The secret that the nodes of the setup sign forwarded requests with. Raises UnavailableError."""
        ...

    async def catch_up(self) -> None:
        """Wait until a change made on the node that acts is visible here too. Bounded; raises nothing."""
        ...

    # changes, bounded in time by the implementer; each may raise any NodeError

    async def discover(self, key: InstanceKey, *, background: bool = False) -> Instance | None:
        """Probe a server and add it to the topology; its replicas and master are then discovered too.

        Returns the instance as probed; None in the background, or if a filter excludes the server.
        """
        ...

    async def refresh(self, key: InstanceKey) -> None:
        """Probe a server now, without discovering its replicas and master."""
        ...

    async def forget(self, key: InstanceKey) -> None: ...

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        """By host name: the name that it resolves to, and when that expires, in Unix nanoseconds."""
        ...

    async def reset_hostname_resolves(self) -> None:
        """Clear this node's cache of resolved names; names still in use are resolved again."""
        ...

    async def forget_cluster(self, cluster: Cluster) -> None:
        """Forget the instances that the topology shows in this cluster; of a fragment, only its own."""
        ...

    async def recover(
        self, key: InstanceKey, *, candidate: InstanceKey | None, skip_hooks: bool, caller: str
    ) -> InstanceKey:
        """Recover from the failure of ``key``; returns the promoted server.

        Raises RefusedError with the failed key as details when not attempted, or when nothing was promoted.
        """
        ...

    async def operate(self, request: OperationRequest, *, dry_run: bool) -> OperationResult:
        """Change servers that work, or with ``dry_run`` only plan it. Raises RefusedError with the reason."""
        ...

    async def cancel_operation(self, uid: str, *, caller: str) -> None:
        """End a running operation before its next step. Raises RefusedError if it does not run."""
        ...

    async def acknowledge(self, which: RecoveryFilter, *, comment: str, owner: str) -> int:
        """Acknowledge what matches and is not acknowledged yet; returns how many."""
        ...

    async def register(self, request: Request[T]) -> T:
        """Register something on all nodes; the type of the result is that of the request."""
        ...

    async def end_deposal(self, key: InstanceKey, *, owner: str) -> None:
        """Stop making a former master read-only. Raises RefusedError if it is not deposed."""
        ...

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        """Record a promotion by hand, and depose the old master. Raises RefusedError."""
        ...

    async def reelect(self) -> None:
        """Stop leading and have an election; this node may win it again."""
        ...

    async def stand(self) -> bool:
        """Run for election after the last leader has resigned; whether this node leads now. Not with raft."""
        ...

    async def raft_yield(self, member: str) -> None:
        """Transfer the leadership to that raft member. Raises RefusedError."""
        ...

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        """Add a raft member, or remove one. Returns its address with a port. Raises RefusedError."""
        ...

    async def submit_masters(self, cluster_ids: tuple[str, ...]) -> Mapping[str, str]:
        """Write the masters of these clusters to the key-value stores; the pairs. Raises RefusedError."""
        ...

    async def raft_snapshot(self) -> None: ...

    async def reload_configuration(self, extra_path: str = "") -> tuple[str, ...]:
        """Read the configuration files again, then ``extra_path``; all or nothing.

        Returns the changed keys that take effect only after a restart. Raises RefusedError that names the
        key, its value and how to correct it.
        """
        ...
