"""Computes this node's status: the current leader, the other live nodes, and any health problems."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from actors.leadership import Lead, LeaderClock
from actors.spec import NodeSpec
from services.config import LoadedConfiguration
from services.host.clock import boottime
from services.host.memory_kills import MemoryKills
from services.host.times import utc_now
from services.leadership.raft.from_settings import raft_config
from services.leadership.raft.status import CANDIDATE, WAITING_FOR_LEADER, Member, MemberStatus
from services.model.advice_kinds import AdviceKind
from services.model.node_fault import NodeFault
from services.node.status import LeaderInfo, NodeIdentity, NodeStatus
from services.store.backend import backend_of
from services.store.nodes import NodeRow
from services.version import VERSION

STALE_SECONDS = 10.0  # the node is unhealthy after this long without an update
_LEAD_SECONDS = 3.0  # the Leader reports at least once a second
_NO_LEADER_SECONDS = 5.0  # longer than a lease or raft election takes


class StatusTracker:
    """Tracks the node's status for a gateway. Leadership is checked against its deadline on every call."""

    def __init__(
        self, spec: NodeSpec, configuration: Callable[[], LoadedConfiguration], clock: LeaderClock
    ) -> None:
        """``configuration`` returns the active configuration. ``clock`` converts the Leader's deadlines."""
        self._spec = spec
        self._configuration = configuration
        self._clock = clock
        self._memory_kills = MemoryKills()
        self._lead = Lead()
        self._lead_at = boottime()  # gives the Leader actor time to start
        self._leader_known_at = self._lead_at  # when a leader was last known
        self._has_seen_leader = False
        self._began = self._led_since = self._led_at = utc_now()
        self._first_seen: dict[str, str] = {}
        """The time at which this node first saw each other live node, keyed by token."""

    def update(self, lead: Lead) -> None:
        """Store the election state. This runs in a separate thread, so it only replaces whole values."""
        self._led_at = utc_now()
        if (lead.term, lead.holder) != (self._lead.term, self._lead.holder):
            self._led_since = self._led_at
        self._lead, self._lead_at = lead, boottime()
        if self._knows_leader:
            self._leader_known_at, self._has_seen_leader = self._lead_at, True
        self._first_seen = {row.token: self._first_seen.get(row.token, self._led_at) for row in lead.others}

    @property
    def is_leader(self) -> bool:
        return boottime() < self._clock.local_deadline(self._lead)

    @property
    def _is_leader_actor_reporting(self) -> bool:
        """Whether the Leader actor has reported recently. If not, this node is out of the election."""
        return boottime() - self._lead_at < _LEAD_SECONDS

    @property
    def _knows_leader(self) -> bool:
        raft = self._lead.raft
        if raft is not None:
            return bool(raft.leader) and raft.state != CANDIDATE
        return self.is_leader or self._lead.holder not in ("", self._spec.node_id)

    def _no_leader_problem(self, raft: MemberStatus | None) -> str:
        """Describe the lack of a leader, or return "" if there is one or an election may still be running."""
        if not self._is_leader_actor_reporting or self._knows_leader:
            return ""
        since = boottime() - self._leader_known_at
        if since < _NO_LEADER_SECONDS:
            return ""
        if raft is not None and WAITING_FOR_LEADER in raft.notes:
            return "; ".join(raft.notes)
        why = f" ({'; '.join(raft.notes)})" if raft and raft.notes else ""
        return f"no acting node for {since:.0f} s: a failed master would not be recovered{why}"

    def _why_unready(self, raft: MemberStatus) -> str:
        """Return why the raft member is not ready. Brief elections are tolerated once it has had a leader."""
        if raft.unready or self._has_seen_leader:
            return raft.unready
        return "this raft member has not found a leader since it started"

    def acting(self) -> LeaderInfo:
        raft = self.raft()
        me = raft.advertise if raft is not None else self._spec.node_id
        lease_seconds = self._clock.local_deadline(self._lead) - boottime()
        if lease_seconds > 0:
            return LeaderInfo(me=me, node=me, term=self._lead.term, lease_seconds=lease_seconds)
        if not self._is_leader_actor_reporting:
            return LeaderInfo(me=me, term=self._lead.holder_term)
        node = raft.leader if raft is not None else self._lead.holder
        return LeaderInfo(me=me, node=node, uri=self._lead.uri, term=self._lead.holder_term)

    def raft(self) -> MemberStatus | None:
        """Return the status of this node's raft member, or None without raft."""
        settings = self._configuration().settings
        if not settings.RaftEnabled:
            return None
        if self._lead.raft is not None and self._is_leader_actor_reporting:
            return self._lead.raft
        config = raft_config(settings)
        cause = self._memory_kills.recent_problem() or "it is starting, or the host is overloaded"
        problem = f"the raft member is not reporting its status: {cause}"
        return MemberStatus(
            bind=str(config.bind),
            advertise=config.node_id,
            peers=tuple(sorted(config.members)),
            members=(Member(address=config.node_id, is_reached=True, version=VERSION, problem=problem),),
            unready=problem,
        )

    def status(
        self, problems: list[str], warnings: tuple[str, ...] = (), store_error: str = ""
    ) -> NodeStatus:
        """Return the node's status, adding ``problems`` and ``warnings`` to those from the Leader."""
        silent = boottime() - self._lead_at
        if silent > STALE_SECONDS:
            problems = [*problems, f"no news from the Leader for {silent:.0f} s"]
        if self._lead.error and not any(self._lead.error in known for known in problems):
            problems = [*problems, self._lead.error]
        raft = self.raft()
        if not problems and (problem := self._no_leader_problem(raft)):
            problems = [problem]
        if not problems and raft is not None and (problem := self._why_unready(raft)):
            problems = [problem]
        if killed := self._memory_kills.recent_problem():
            warnings = (*warnings, killed)
            if problems and not any(killed in known for known in problems):
                problems = [*problems, killed]
        backend = backend_of(self._configuration().settings).endpoint
        me = NodeIdentity(
            hostname=self._spec.hostname,
            token=self._spec.token,
            app_version=VERSION,
            db_backend=backend,
            first_seen_active=self._began,
            last_seen_active=utc_now(),
        )
        faults = [warning for warning in warnings if isinstance(warning, NodeFault)]
        if store_error := store_error or ("" if raft else self._lead.error):
            text = f"the store does not work, and a failover cannot start without it: {store_error}"
            faults.append(
                NodeFault(text, "free space on its disk, or repair the backend", kind=AdviceKind.STORE)
            )
        return NodeStatus(
            faults=tuple(faults),
            hostname=self._spec.hostname,
            token=self._spec.token,
            app_version=VERSION,
            db_backend=backend,
            is_leader=self.is_leader,
            active_node=self._leader_identity(me, raft),
            available_nodes=(me, *self._other_nodes(raft)),
            healthy=not problems,
            error="; ".join(problems),
            warnings=(
                *self._configuration().warnings,
                *(raft.notes if raft else ()),
                *self._lead.warnings,
                *warnings,
            ),
            raft=raft,
        )

    def _leader_identity(self, me: NodeIdentity, raft: MemberStatus | None) -> NodeIdentity:
        """Return the leader's identity, with the times at which this node first and last saw it as leader."""
        if raft is not None:
            active = NodeIdentity(hostname=raft.leader)
        elif self.is_leader:
            active = me
        elif self._lead.holder_row is not None:
            active = _identity(self._lead.holder_row)
        else:
            active = NodeIdentity(hostname=self._lead.holder.partition(":")[0], token=self._lead.holder)
        if not active.hostname:
            return active
        return replace(active, first_seen_active=self._led_since, last_seen_active=self._led_at)

    def _other_nodes(self, raft: MemberStatus | None) -> tuple[NodeIdentity, ...]:
        if raft is not None:
            return tuple(NodeIdentity(hostname=peer) for peer in raft.reached if peer != raft.advertise)
        if not self._is_leader_actor_reporting:
            return ()
        return tuple(
            replace(
                _identity(row),
                first_seen_active=self._first_seen.get(row.token, self._led_at),
                last_seen_active=self._led_at,
            )
            for row in self._lead.others
        )


def _identity(row: NodeRow) -> NodeIdentity:
    return NodeIdentity(hostname=row.host, token=row.token, app_version=row.version, db_backend=row.backend)
