"""The status of this node: whether it acts or which node does, which others live, and what is wrong."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from actors.leadership import Lead, LeaderClock
from actors.spec import NodeSpec
from services.config import LoadedConfiguration
from services.host.clock import boottime
from services.host.times import utc_now
from services.leadership.raft.from_settings import raft_config
from services.leadership.raft.status import CANDIDATE, Member, MemberStatus
from services.node.status import ActingNode, NodeIdentity, NodeStatus
from services.store.backend import backend_of
from services.store.nodes import NodeRow
from services.version import VERSION

__all__ = ["STALE_SECONDS", "StatusTracker"]

STALE_SECONDS = 10.0  # without news for so long, the node is not healthy
_LEAD_SECONDS = 3.0  # the Leader reports each second, at least
_NO_ACTING_SECONDS = 5.0  # an election takes less, whichever it is


class StatusTracker:
    """Belongs to the gateway. Whether this node acts is computed from a deadline at each call."""

    def __init__(
        self, spec: NodeSpec, configuration: Callable[[], LoadedConfiguration], clock: LeaderClock
    ) -> None:
        """``configuration`` gives the one that is in force; ``clock`` is the Leader's."""
        self._spec = spec
        self._configuration = configuration
        self._clock = clock
        self._lead = Lead()
        self._lead_at = boottime()  # as if it had reported now: it gets time to start
        self._acting_known_at = self._lead_at  # when an acting node was last known
        self._has_known_acting_node = False
        self._began = self._led_since = self._led_at = utc_now()
        self._first_seen: dict[str, str] = {}
        """By token, of the other nodes that live: since when that is known here."""

    def update(self, lead: Lead) -> None:
        """Called from another thread than the other methods, so it only replaces whole values."""
        self._led_at = utc_now()
        if (lead.term, lead.holder) != (self._lead.term, self._lead.holder):
            self._led_since = self._led_at
        self._lead, self._lead_at = lead, boottime()
        if self._knows_acting_node:
            self._acting_known_at, self._has_known_acting_node = self._lead_at, True
        self._first_seen = {row.token: self._first_seen.get(row.token, self._led_at) for row in lead.others}

    @property
    def acts(self) -> bool:
        return boottime() < self._clock.here(self._lead)

    @property
    def _leader_reports(self) -> bool:
        """A node whose Leader is silent takes no part."""
        return boottime() - self._lead_at < _LEAD_SECONDS

    @property
    def _knows_acting_node(self) -> bool:
        raft = self._lead.raft
        if raft is not None:
            return bool(raft.leader) and raft.state != CANDIDATE
        return self.acts or self._lead.holder not in ("", self._spec.node_id)

    def _no_acting_node(self, raft: MemberStatus | None) -> str:
        """The problem that no node acts, with the reason; empty while one does or may soon."""
        if not self._leader_reports or self._knows_acting_node:
            return ""
        since = boottime() - self._acting_known_at
        if since < _NO_ACTING_SECONDS:
            return ""
        why = f" ({'; '.join(raft.notes)})" if raft and raft.notes else ""
        return f"no acting node for {since:.0f} s: a failed master would not be recovered{why}"

    def _why_unready(self, raft: MemberStatus) -> str:
        """A short election is tolerated only by a member that was up to date before it."""
        if raft.unready or self._has_known_acting_node:
            return raft.unready
        return "this raft member has not found a leader since it started"

    def acting(self) -> ActingNode:
        raft = self.raft()
        me = raft.advertise if raft is not None else self._spec.node_id
        lease_seconds = self._clock.here(self._lead) - boottime()
        if lease_seconds > 0:
            return ActingNode(me=me, node=me, term=self._lead.term, lease_seconds=lease_seconds)
        if not self._leader_reports:
            return ActingNode(me=me, term=self._lead.holder_term)
        node = raft.leader if raft is not None else self._lead.holder
        return ActingNode(me=me, node=node, uri=self._lead.uri, term=self._lead.holder_term)

    def raft(self) -> MemberStatus | None:
        """This node as a raft member; None without raft."""
        settings = self._configuration().settings
        if not settings.RaftEnabled:
            return None
        if self._lead.raft is not None and self._leader_reports:
            return self._lead.raft
        config = raft_config(settings)
        problem = "its raft member does not report: it is starting, or the host is overloaded"
        return MemberStatus(
            bind=str(config.bind),
            advertise=config.node_id,
            peers=tuple(sorted(config.members)),
            members=(Member(address=config.node_id, is_reached=True, version=VERSION, problem=problem),),
            unready=problem,
        )

    def status(self, problems: list[str], warnings: tuple[str, ...] = ()) -> NodeStatus:
        """``problems`` and ``warnings`` are added to those that the Leader reported."""
        silent = boottime() - self._lead_at
        if silent > STALE_SECONDS:
            problems = [*problems, f"no news from the Leader for {silent:.0f} s"]
        if self._lead.error and not any(self._lead.error in one for one in problems):
            problems = [*problems, self._lead.error]
        raft = self.raft()
        if not problems and (problem := self._no_acting_node(raft)):
            problems = [problem]
        if not problems and raft is not None and (problem := self._why_unready(raft)):
            problems = [problem]
        backend = backend_of(self._configuration().settings).endpoint
        me = NodeIdentity(
            hostname=self._spec.hostname,
            token=self._spec.token,
            app_version=VERSION,
            db_backend=backend,
            first_seen_active=self._began,
            last_seen_active=utc_now(),
        )
        return NodeStatus(
            hostname=self._spec.hostname,
            token=self._spec.token,
            app_version=VERSION,
            db_backend=backend,
            is_leader=self.acts,
            active_node=self._active(me, raft),
            available_nodes=(me, *self._others(raft)),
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

    def _active(self, me: NodeIdentity, raft: MemberStatus | None) -> NodeIdentity:
        """The node that acts; since when this one knows it, and when that was last confirmed."""
        if raft is not None:
            active = NodeIdentity(hostname=raft.leader)
        elif self.acts:
            active = me
        elif self._lead.holder_row is not None:
            active = _identity(self._lead.holder_row)
        else:
            active = NodeIdentity(hostname=self._lead.holder.partition(":")[0], token=self._lead.holder)
        if not active.hostname:
            return active
        return replace(active, first_seen_active=self._led_since, last_seen_active=self._led_at)

    def _others(self, raft: MemberStatus | None) -> tuple[NodeIdentity, ...]:
        if raft is not None:
            return tuple(NodeIdentity(hostname=one) for one in raft.reached if one != raft.advertise)
        if not self._leader_reports:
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
