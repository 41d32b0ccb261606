"""Checks the preconditions of an automatic recovery.

Hold-down: a failure is recovered only after it has persisted for ``FailureHoldDownMilliseconds``, based on
polls made after that period. It persists while every view of the cluster shows it, with any recoverable code.
A view without the failure, a gap of several seconds between views, or a new term restarts the period.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.analysis.no_recovery_reasons import NOT_READ
from services.changes.cluster_view import ClusterView
from services.config import EffectiveSettings, Settings, cluster_matches, hold_down_milliseconds, settings_for
from services.host.times import utc_now
from services.model.advice import Advice, Command, Prose
from services.model.advice_kinds import AdviceKind
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.records.registrations import RecoveriesDisabled
from services.model.topology.tree import Cluster
from services.planning.failover.ahead_replicas import find_ahead_replicas
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import Refusal
from services.policies.recovery import ahead_replica_wait_seconds, gives_up_unreachable, promotion_policy
from services.recovery.exclusions import exclusions
from services.recovery.failover.unusable_masters import why_not_replace
from services.store.registrations import RegistrationStore

RECOVERED_CODES = frozenset({"DeadMaster", "DeadMasterAndSomeReplicas"})
"""Analysis codes that start a recovery."""

AWAITS_POLL = Advice("waiting for its replicas to be polled", is_news=False, kind=AdviceKind.POLL)
_FAILED = Advice("the last attempt failed", is_news=False, kind=AdviceKind.FAILED)

_MAX_GAP_SECONDS = 5.0
"""Topology reports a failure every second, so after a gap this long it may have ended and recurred."""


@dataclass(slots=True)
class _Backoff:
    """The retry state after a recovery that promoted no server. The delay doubles: 1, 2, 4 … seconds."""

    not_before: float = 0.0
    pause: float = 0.0
    refused_view: object = None
    """The signature of the view on which a rule refused. The refusal stands while it is unchanged."""
    refusal: Refusal | None = None
    """The planner's refusal, also compared because the attempt changes the view by restarting IO threads."""
    why: Advice = _FAILED


@dataclass(slots=True)
class _FailureSpan:
    """The first and last time at which an uninterrupted failure was seen."""

    since: float
    last: float


class Preconditions:
    """Tracks the conditions that block the recovery of each cluster. Times use the monotonic clock."""

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self.recoveries_enabled: bool | None = None  # until it has been read from the store
        self.recoveries_off: tuple[RecoveriesDisabled, ...] = ()
        self._settings = settings
        self._settings_before = settings()
        self._backoff: dict[str, _Backoff] = {}
        self._failure_spans: dict[InstanceKey, _FailureSpan] = {}
        self._tried: set[InstanceKey] = set()
        """The live masters that have already been set read-only for their current failure."""

    async def synchronise(self, registrations: RegistrationStore) -> None:
        """Reload the recovery switches from the store. Raises StoreError."""
        self.take_over(await registrations.recoveries_off(utc_now()))

    def take_over(self, recoveries_off: tuple[RecoveriesDisabled, ...]) -> None:
        self.recoveries_off = recoveries_off
        self.recoveries_enabled = all(switch.cluster_id for switch in self.recoveries_off)

    def is_switched_on(self, cluster_id: str) -> bool:
        """Return whether recoveries are enabled, both globally and for this cluster."""
        is_off = any(off.cluster_id == cluster_id for off in self.recoveries_off)
        return bool(cluster_id and self.recoveries_enabled) and not is_off

    def why_not(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Return why this failure cannot be recovered now, or None if it can."""
        settings, cluster = self._settings(), view.cluster
        if settings != self._settings_before:  # the new settings may allow a refused recovery
            self._settings_before = settings
            self.clear()
        self.seen(finding.analyzed_instance_key)
        return (
            self.excluded(view, finding)
            or self._why_not_polled(view)
            or self._live_master_reason(view, finding)
            or self._why_held_down(view, finding)
            or self._why_wait_longer(view, finding)
            or self._backoff_reason(cluster.id, view)
        )

    def why_not_repair(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Return why a repair cannot start now, or None. Failed repairs do not delay a master failover."""
        key = finding.analyzed_instance_key
        self.seen(key)
        why = self.excluded(view, finding) or self._why_not_polled(view) or self._why_held_down(view, finding)
        name = repair_backoff_key(view.cluster.id, key)
        return why or (self._backoff[name].why if self.must_wait(name) else None)

    def excluded(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Return the first setting or registration that rules out an automatic recovery, or None."""
        failed = view.instance(finding.analyzed_instance_key)
        reasons = exclusions(
            view.cluster,
            finding,
            failed,
            self._cluster_settings(view.cluster),
            enabled=self.recoveries_enabled,
            off=self.recoveries_off,
        )
        return next(reasons, None)

    def _why_not_polled(self, view: ClusterView) -> Advice | None:
        if self.recoveries_enabled is None:
            return NOT_READ
        if not view.unread:
            return None
        unread = ", ".join(map(str, view.unread))
        return Advice(f"{unread} has not been polled yet", is_news=False, kind=AdviceKind.UNREAD)

    def _why_held_down(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        held_for = self.hold_down_remaining(view, finding)
        if held_for is None:
            return None
        if held_for > 0:
            hold_ms = self._hold_down_ms(view)
            return Advice(
                f"the failure has not lasted {hold_ms} ms yet (FailureHoldDownMilliseconds)",
                kind=AdviceKind.HOLD_DOWN,
            )
        text = "FailureHoldDownMilliseconds has elapsed; waiting for a new poll to confirm the failure"
        return Advice(text, is_news=False, kind=AdviceKind.POLLED)

    def _live_master_reason(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        if finding.recovery is not RecoveryKind.LIVING_MASTER:
            return None
        key = finding.analyzed_instance_key
        lasted = time.monotonic() - self._failure_spans[key].since
        return why_not_replace(
            view, finding, self._cluster_settings(view.cluster), lasted=lasted, was_tried=key in self._tried
        )

    def begun(self, finding: ReplicationAnalysis) -> None:
        """Record that an automatic recovery of this failure has started."""
        if finding.recovery is RecoveryKind.LIVING_MASTER:
            self._tried.add(finding.analyzed_instance_key)

    def _why_wait_longer(self, view: ClusterView, finding: ReplicationAnalysis) -> Advice | None:
        """Return a reason to wait while an unreachable replica that is ahead still has time to return."""
        span = self._failure_spans.get(finding.analyzed_instance_key)
        failed = view.instance(finding.analyzed_instance_key)
        settings = self._cluster_settings(view.cluster)
        seconds = ahead_replica_wait_seconds(settings)
        if span is None or failed is None or time.monotonic() - span.since >= seconds:
            return None
        replicas = view.replicas_of(failed.key)
        ahead = find_ahead_replicas(failed, replicas, may_give_up=gives_up_unreachable(settings))
        if not ahead:
            return None
        if any(replica.is_last_check_valid and replica.checked_at < span.since for replica in replicas):
            return AWAITS_POLL  # the positions of the reachable replicas may predate the failure
        text = "; ".join(
            f"{peer.key} was last seen with {peer.what} that no reachable replica has" for peer in ahead
        )
        return Advice(
            f"{text}; waiting up to {seconds} s for it (AheadReplicaWaitSeconds)",
            Prose("start it, or recover without it: ", Command("recover", failed.key)),
            kind=AdviceKind.AHEAD,
        )

    def _backoff_reason(self, cluster_id: str, view: ClusterView) -> Advice | None:
        backoff = self._backoff.get(cluster_id)
        if backoff is None:
            return None
        if self._is_still_refused(backoff, view):
            why = backoff.why
            cause = f"{why.cause}; nothing has changed since"
            return Advice(cause, why.fix, kind=why.kind, is_news=why.is_news)
        return backoff.why if self.must_wait(cluster_id) else None

    def _is_still_refused(self, backoff: _Backoff, view: ClusterView) -> bool:
        """Return whether the refusal stands. If only its advice has changed, update that."""
        seen, before = _signature(view), backoff.refusal
        if backoff.refused_view == seen:
            return True
        now = None if before is None else self._refusal_for(view)
        if before is None or now is None or str(replace(now, way=before.way)) != str(before):
            return False
        backoff.refused_view, backoff.refusal, why = seen, now, backoff.why
        if now.way != before.way:
            backoff.why = Advice(why.cause, now.way, kind=why.kind, is_news=why.is_news)
        return True

    def _refusal_for(self, view: ClusterView) -> Refusal | None:
        """Return why no replica would be promoted according to the last polls, or None if one would be."""
        master = view.instance(view.cluster.master_key)
        if master is None:
            return None
        policy = promotion_policy(self._cluster_settings(view.cluster))
        planned = rehearse(view.cluster.id, master, view.replicas_of(master.key), policy, strays=view.strays)
        return planned.decided if isinstance(planned.decided, Refusal) else None

    def seen(self, key: InstanceKey) -> None:
        """Record that this server currently has a recoverable failure."""
        now = time.monotonic()
        span = self._failure_spans.get(key)
        if span is None or now - span.last > _MAX_GAP_SECONDS:
            self._failure_spans[key] = _FailureSpan(since=now, last=now)
        else:
            span.last = now

    def failure_duration(self, key: InstanceKey) -> float:
        """Return the duration of this server's current uninterrupted failure, in seconds."""
        span = self._failure_spans.get(key)
        return time.monotonic() - span.since if span is not None else 0.0

    def hold_down_remaining(self, view: ClusterView, finding: ReplicationAnalysis) -> float | None:
        """Return the seconds left in the hold-down period, or None if it does not delay the recovery.

        Returns 0.0 if the period has elapsed but the servers have not been polled since.
        """
        key, hold_ms = finding.analyzed_instance_key, self._hold_down_ms(view)
        span = self._failure_spans.get(key)
        if not hold_ms or span is None:
            return None
        due = span.since + hold_ms / 1000
        left = due - time.monotonic()
        if left > 0:
            return left
        return None if _polled_since(view, key, due) else 0.0

    def _cluster_settings(self, cluster: Cluster) -> EffectiveSettings:
        return settings_for(self._settings(), cluster.name, cluster.alias)

    def _hold_down_ms(self, view: ClusterView) -> int:
        settings = self._cluster_settings(view.cluster)
        return hold_down_milliseconds(
            settings.FailureHoldDownMilliseconds,
            settings.FailureHoldDownMillisecondsByCluster,
            view.cluster.name,
            view.cluster.alias,
        )

    def why_not_prepare(self, view: ClusterView) -> str:
        """Return why failover preparation and witness tests are not allowed, or "" if they are."""
        settings, cluster = self._settings(), view.cluster
        master = view.instance(cluster.master_key)
        checks = (
            (not cluster.id, "the cluster has no id yet"),
            (cluster.is_fragment, "it is a fragment left by an earlier failover"),
            (not self.recoveries_enabled, "recoveries are globally disabled"),
            (any(off.cluster_id == cluster.id for off in self.recoveries_off), "its recoveries are disabled"),
            (bool(view.unread), "some of its servers have not been polled yet"),
            (master is None or master.is_downtimed, "the master is unknown or downtimed"),
            (master is not None and bool(master.maintenance), "the master is under maintenance"),
            (
                not cluster_matches(settings.RecoverMasterClusterFilters, cluster.name, cluster.alias),
                "RecoverMasterClusterFilters does not match the cluster",
            ),
            (self.must_wait(cluster.id), "the last attempt failed a moment ago"),
        )
        return next((reason for applies, reason in checks if applies), "")

    def must_wait(self, cluster_id: str) -> bool:
        """Return whether the backoff after the last failed attempt is still in effect."""
        backoff = self._backoff.get(cluster_id)
        return backoff is not None and time.monotonic() < backoff.not_before

    def healthy(self, keys: set[InstanceKey]) -> None:
        """Forget the failures of these healthy servers, so that a later failure counts as new."""
        self._tried -= keys
        for key in keys:
            self._failure_spans.pop(key, None)

    def failed(self, cluster_id: str, why: str = _FAILED, *, within: float = math.inf) -> None:
        """Record an attempt that promoted no server. Unless ``why`` has a kind, it has been logged already.

        The next attempt is due after the backoff, or after ``within`` seconds if that is sooner.
        """
        backoff = self._backoff.setdefault(cluster_id, _Backoff())
        backoff.pause = min(max(1.0, backoff.pause * 2), float(self._settings().RecoveryRetryMaxSeconds))
        backoff.not_before = time.monotonic() + min(backoff.pause, within)
        advice = why if isinstance(why, Advice) else Advice(why)
        if advice.kind is AdviceKind.NONE:
            advice = Advice(f"{_FAILED.cause}: {advice.cause}", advice.fix, kind=_FAILED.kind, is_news=False)
        backoff.why = advice

    def refused(self, view: ClusterView) -> None:
        """Record that a safety rule refused the failover. The refusal stands until the view changes."""
        backoff = self._backoff.setdefault(view.cluster.id, _Backoff())
        backoff.refused_view, backoff.refusal = _signature(view), self._refusal_for(view)

    def succeeded(self, cluster_id: str) -> None:
        self._backoff.pop(cluster_id, None)

    def clear(self) -> None:
        self._backoff.clear()

    def reset(self) -> None:
        """Forget backoffs and failure times at a new term, because another node may have made changes."""
        self.clear()
        self._failure_spans.clear()


_PLANNER_FIELDS = (
    "key", "last_check_outcome", "master_key", "executed", "retrieved_gtid_set", "gtid_purged",
    "gtid_io_pos", "read_coordinates", "receiver_state",
    "server_uuid", "version", "binlog_format", "log_bin_enabled", "log_replica_updates_enabled",
    "has_replication_filters", "sql_delay_seconds", "applier_state", "last_sql_errno", "promotion_rule",
    "data_center", "region", "semi_sync_replica_enabled", "semi_sync_master_clients", "departures",
    "is_downtimed", "maintenance", "durability", "read_only", "cluster_record", "has_incomplete_copy",
    "confirmed_alone", "is_shutdown_witnessed",
)  # fmt: skip
"""The instance fields that the planner reads, and on which a refusal therefore depends."""


def repair_backoff_key(cluster_id: str, failed: InstanceKey) -> str:
    """Return the backoff key of a repair, for use with ``failed``, ``succeeded`` and ``must_wait``."""
    return f"{cluster_id} {failed}"


def _signature(view: ClusterView) -> object:
    """Return the planner's inputs from the view. Equal signatures lead to the same refusal."""
    return tuple(tuple(getattr(instance, name) for name in _PLANNER_FIELDS) for instance in view.with_strays)


def _polled_since(view: ClusterView, failed: InstanceKey, due: float) -> bool:
    """Return whether the failed server and at least one of its replicas were polled after ``due``."""
    master = view.instance(failed)
    replicas = [peer for peer in view.replicas_of(failed) if peer.last_check_outcome is CheckOutcome.OK]
    return (master is None or master.checked_at >= due) and any(peer.checked_at >= due for peer in replicas)
