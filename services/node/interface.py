"""Defines the interface through which the API accesses its node.

`Node` separates the HTTP layer from the actors. The gateway implements it, and tests implement it in memory.
An implementation guarantees the following:

- Reads are synchronous and served from caches, without actor calls or queries, so all fields of a reply are
  consistent. Only reads from the store (`Store`) run a query, and are therefore async.
- Changes are async, have a time limit, and either return a value or raise a `NodeError`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from services.analysis import ReplicationAnalysis
from services.analysis.changelog import AnalysisChangelog
from services.analysis.readers import ReadVerdicts
from services.config import Secret, Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.replication_logins import LoginTest
from services.model.topology.tree import Cluster, Topology
from services.monitoring.measuring.past import ReplicationHistory
from services.monitoring.measuring.samples import Samples
from services.node.events import EventLog
from services.node.status import LeaderInfo, NodeStatus
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.setup.model import ServerSetup
from services.registrations.request import Request
from services.store.recoveries import RecoveryFilter
from services.store.store import Store


class Node(Protocol):
    """The node as seen by the API. The module docstring lists its guarantees."""

    # Reads from caches

    @property
    def settings(self) -> Settings: ...

    @property
    def configuration_warnings(self) -> tuple[str, ...]: ...

    @property
    def topology(self) -> Topology:
        """The latest snapshot. It is the same object until it changes, so it serves as a cache key."""
        ...

    @property
    def analysis(self) -> tuple[ReplicationAnalysis, ...]:
        """The analysis of the latest snapshot. It is the same object until it changes."""
        ...

    @property
    def global_recoveries_enabled(self) -> bool: ...

    @property
    def readers(self) -> ReadVerdicts: ...

    def status(self) -> NodeStatus: ...

    def acting(self) -> LeaderInfo: ...

    @property
    def events(self) -> EventLog: ...

    @property
    def store(self) -> Store: ...

    @property
    def changelog(self) -> AnalysisChangelog: ...

    @property
    def measured(self) -> Samples: ...

    @property
    def past(self) -> ReplicationHistory: ...

    # Reads from a server, with a time limit

    async def locate_errant(self, key: InstanceKey) -> tuple[str, ...]:
        """Return the names of the server's binary logs that contain errant transactions, oldest first.

        Raises RefusedError if there are no errant transactions, or if they cannot be located.
        """
        ...

    async def poll(self, key: InstanceKey, others: tuple[InstanceKey, ...]) -> None:
        """Have the probes poll a server, its replicas and ``others`` now, and update `topology`."""
        ...

    async def read_setup(self, key: InstanceKey) -> ServerSetup | None:
        """Read the server's variables and how it was started, or return None if it cannot be read."""
        ...

    async def count_clients(self, key: InstanceKey, with_idle: bool = False) -> int:
        """Return the number of client connections that are using the server."""
        ...

    async def test_replication_login(self, key: InstanceKey) -> LoginTest:
        """Test the logins that the next failover of the server's cluster needs."""
        ...

    # Forwarding of changes

    async def forwarding_secret(self) -> Secret:
        """Return the secret with which the nodes sign forwarded requests. Raises UnavailableError."""
        ...

    async def catch_up(self) -> None:
        """Wait, for a limited time, until a change made on the leader is visible here. Never raises."""
        ...

    # Changes, with a time limit. Each may raise any NodeError.

    async def discover(self, key: InstanceKey, *, background: bool = False) -> Instance | None:
        """Probe a server and add it to the topology; its replicas and master are then discovered too.

        Returns the probed instance, or None if ``background`` is set or a filter excludes the server.
        """
        ...

    async def refresh(self, key: InstanceKey) -> None:
        """Probe a server now, without discovering its replicas and master."""
        ...

    async def forget(self, key: InstanceKey) -> None: ...

    async def hostname_resolves(self) -> dict[str, tuple[str, int]]:
        """Return the resolved name and its expiry time, in Unix nanoseconds, for each host name."""
        ...

    async def reset_hostname_resolves(self) -> None:
        """Clear this node's cache of resolved names; names still in use are resolved again."""
        ...

    async def forget_cluster(self, cluster: Cluster) -> None:
        """Forget the instances shown in this cluster. For a fragment, forget only the fragment's members."""
        ...

    async def recover(
        self, key: InstanceKey, *, candidate: InstanceKey | None, skip_hooks: bool, caller: str
    ) -> InstanceKey:
        """Recover from the failure of ``key``, and return the promoted server.

        Raises RefusedError, with ``key`` as its details, if no recovery was attempted or no server promoted.
        """
        ...

    async def operate(self, request: OperationRequest, *, dry_run: bool) -> OperationResult:
        """Run an operation on healthy servers, or only plan it if ``dry_run``. Raises RefusedError."""
        ...

    async def cancel_operation(self, uid: str, *, caller: str) -> None:
        """Cancel an operation before its next step. Raises RefusedError if it is not running."""
        ...

    async def acknowledge(self, which: RecoveryFilter, *, comment: str, owner: str) -> int:
        """Acknowledge the matching unacknowledged recoveries, and return their number."""
        ...

    async def register[T](self, request: Request[T]) -> T:
        """Apply a registration request on all nodes. The request determines the type of the result."""
        ...

    async def end_deposal(self, key: InstanceKey, *, owner: str) -> None:
        """Stop fencing a former master. Raises RefusedError if it is not deposed."""
        ...

    async def follow_promotion(self, old: InstanceKey, new: InstanceKey) -> None:
        """Record a manual promotion, and depose the old master. Raises RefusedError."""
        ...

    async def reelect(self) -> None:
        """Resign the leadership and trigger an election, which this node may win again."""
        ...

    async def stand(self) -> bool:
        """Run for election after the leader has resigned, and return whether this node won. Not for raft."""
        ...

    async def raft_yield(self, member: str) -> None:
        """Transfer the leadership to the given raft member. Raises RefusedError."""
        ...

    async def raft_change_member(self, address: str, is_member: bool) -> str:
        """Add or remove a raft member, and return its address including the port. Raises RefusedError."""
        ...

    async def submit_masters(self, cluster_ids: tuple[str, ...]) -> Mapping[str, str]:
        """Write the clusters' masters to the key-value stores, and return the pairs. Raises RefusedError."""
        ...

    async def raft_snapshot(self) -> None: ...

    async def reload_configuration(self, extra_path: str = "") -> tuple[str, ...]:
        """Reload the configuration files and then ``extra_path``, applying either all changes or none.

        Returns the changed keys that take effect only after a restart. Raises RefusedError with the invalid
        key, its value and the fix.
        """
        ...
