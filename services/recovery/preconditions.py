"""What must hold before a failure is recovered automatically.

Hold-down: a failure is recovered once it has lasted for ``FailureHoldDownMilliseconds``, on evidence that was
gathered after that. It lasts while every view of the cluster has it, under any of the codes that are
recovered. A view without it, no view for some seconds, or another term restart the hold-down.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from services.analysis import RecoveryKind, ReplicationAnalysis
from services.changes.cluster_view import ClusterView
from services.changes.reasons import NOT_READ, NoRecoveryReason
from services.config import EffectiveSettings, Settings, cluster_matches, hold_down_milliseconds, settings_for
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.model.records.registrations import RecoveriesOff
from services.model.topology.tree import Cluster
from services.planning.failover.ahead_replicas import seen_ahead
from services.planning.failover.rehearsal import rehearse
from services.planning.plan import Refusal
from services.policies.recovery import promotion_policy
from services.recovery.exclusions import exclusions
from services.recovery.failover.living_masters import why_not_replace
from services.store.registrations import RegistrationStore

__all__ = ["AWAITS_POLL", "RECOVERED_CODES", "Preconditions", "repair_name"]

RECOVERED_CODES = frozenset({"DeadMaster", "DeadMasterAndSomeReplicas"})
"""Analysis codes that start a recovery."""

AWAITS_POLL = NoRecoveryReason("poll", "waiting for a poll of its replicas", is_news=False)
_FAILED = NoRecoveryReason("failed", "the last attempt failed", is_news=False)

_SILENCE_SECONDS = 5.0
"""Topology sends a lasting failure each second: after such a gap it may have ended and begun again."""


@dataclass(slots=True)
class _Backoff:
    """When a cluster whose recovery did not promote a server may be tried again: after 1, 2, 4 … s."""

    not_before: float = 0.0
    pause: float = 0.0
    refused_view: object = None
    """The snapshot on which a rule refused: as long as it stays, so does the refusal."""
    refusal: str = ""
    """What is planned on that snapshot. The attempt itself has changed it: receivers were restarted."""
    why: NoRecoveryReason = _FAILED

    def failed(self, now: float, longest: float) -> None:
        self.pause = min(max(1.0, self.pause * 2), longest)
        self.not_before = now + self.pause


@dataclass(slots=True)
class _Sighting:
    """Since when a failure has been seen without a break, and when it was seen last."""

    since: float
    last: float


class Preconditions:
    """Remembers what speaks against a recovery of each cluster. Times are of the monotonic clock."""

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self.recoveries_enabled: bool | None = None  # until it has been read from the store
        self.recoveries_off: tuple[RecoveriesOff, ...] = ()
        self._settings = settings
        self._settings_before = settings()
        self._backoff: dict[str, _Backoff] = {}
        self._sightings: dict[InstanceKey, _Sighting] = {}
        self._tried: set[InstanceKey] = set()
        """Masters that were closed while they lived, for a failure that lasts."""

    async def synchronise(self, registrations: RegistrationStore) -> None:
        """Read where recoveries are switched off. Raises StoreError."""
        self.take_over(await registrations.recoveries_off(utc_now()))

    def take_over(self, recoveries_off: tuple[RecoveriesOff, ...]) -> None:
        self.recoveries_off = recoveries_off
        self.recoveries_enabled = all(one.cluster_id for one in self.recoveries_off)

    def why_not(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """Why this failure is not recovered now, None if it may be."""
        settings, cluster = self._settings(), view.cluster
        if settings != self._settings_before:  # what was refused under others may be allowed now
            self._settings_before = settings
            self.clear()
        self.seen(finding.analyzed_instance_key)
        return (
            self.excluded(view, finding)
            or self._unread(view)
            or self._alive(view, finding)
            or self._held_down(view, finding)
            or self._missing_replicas(view, finding)
            or self._just_tried(cluster.id, view)
        )

    def why_not_repair(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """As ``why_not``, for a recovery that promotes no server. Its failures do not delay the master's."""
        key = finding.analyzed_instance_key
        self.seen(key)
        why = self.excluded(view, finding) or self._unread(view) or self._held_down(view, finding)
        name = repair_name(view.cluster.id, key)
        return why or (self._backoff[name].why if self.must_wait(name) else None)

    def excluded(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """A reason that lasts until an operator changes a setting or a registration."""
        failed = view.instance(finding.analyzed_instance_key)
        found = exclusions(
            view.cluster,
            finding,
            failed,
            self._of(view.cluster),
            enabled=self.recoveries_enabled,
            off=self.recoveries_off,
        )
        return next(found, None)

    def _unread(self, view: ClusterView) -> NoRecoveryReason | None:
        if self.recoveries_enabled is None:
            return NOT_READ
        if not view.unread:
            return None
        unread = ", ".join(map(str, view.unread))
        return NoRecoveryReason("unread", f"{unread} has not been polled yet", is_news=False)

    def _held_down(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        held_for = self.held_for(view, finding)
        if held_for is None:
            return None
        if held_for > 0:
            hold_ms = self._hold_down_ms(view)
            return NoRecoveryReason(
                "hold-down", f"the failure has not lasted {hold_ms} ms yet (FailureHoldDownMilliseconds)"
            )
        text = "FailureHoldDownMilliseconds has passed; waiting for a poll after that"
        return NoRecoveryReason("polled", text, is_news=False)

    def _alive(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        if finding.recovery is not RecoveryKind.LIVING_MASTER:
            return None
        key = finding.analyzed_instance_key
        lasted = time.monotonic() - self._sightings[key].since
        return why_not_replace(
            view, finding, self._of(view.cluster), lasted=lasted, was_tried=key in self._tried
        )

    def begun(self, finding: ReplicationAnalysis) -> None:
        """An automatic recovery of this failure begins."""
        if finding.recovery is RecoveryKind.LIVING_MASTER:
            self._tried.add(finding.analyzed_instance_key)

    def _missing_replicas(self, view: ClusterView, finding: ReplicationAnalysis) -> NoRecoveryReason | None:
        """Unreachable replicas with more transactions than the reachable ones get some time to return."""
        sighting = self._sightings.get(finding.analyzed_instance_key)
        failed = view.instance(finding.analyzed_instance_key)
        seconds = self._of(view.cluster).AheadReplicaWaitSeconds
        if sighting is None or failed is None or time.monotonic() - sighting.since >= seconds:
            return None
        replicas = view.replicas_of(failed.key)
        ahead = seen_ahead(failed, replicas)
        if not ahead:
            return None
        if any(one.is_last_check_valid and one.checked_at < sighting.since for one in replicas):
            return AWAITS_POLL  # what the reachable ones have may be known from before the failure
        text = "; ".join(
            f"{one.key} was last seen with {one.what} that no reachable replica has" for one in ahead
        )
        return NoRecoveryReason(
            "ahead",
            f"{text}; waiting up to {seconds} s for it (AheadReplicaWaitSeconds)",
            f"start it, or recover without it: `orchestray -c recover -i {failed.key}`",
        )

    def _just_tried(self, cluster_id: str, view: ClusterView) -> NoRecoveryReason | None:
        backoff = self._backoff.get(cluster_id)
        if backoff is None:
            return None
        if self._is_still_refused(backoff, view):
            return replace(backoff.why, text=f"{backoff.why.text}; nothing has changed since")
        return backoff.why if self.must_wait(cluster_id) else None

    def _is_still_refused(self, backoff: _Backoff, view: ClusterView) -> bool:
        seen = _signature(view)
        if backoff.refused_view != seen and backoff.refusal and backoff.refusal == self._refusal_on(view):
            backoff.refused_view = seen
        return backoff.refused_view == seen

    def _refusal_on(self, view: ClusterView) -> str:
        """Why no replica would be promoted, by what was polled last; "" if one would be."""
        master = view.instance(view.cluster.master_key)
        if master is None:
            return ""
        policy = promotion_policy(self._of(view.cluster))
        planned = rehearse(view.cluster.id, master, view.replicas_of(master.key), policy, strays=view.strays)
        return str(planned.decided) if isinstance(planned.decided, Refusal) else ""

    def seen(self, key: InstanceKey) -> None:
        """This server has a failure that is to be recovered."""
        now = time.monotonic()
        sighting = self._sightings.get(key)
        if sighting is None or now - sighting.last > _SILENCE_SECONDS:
            self._sightings[key] = _Sighting(since=now, last=now)
        else:
            sighting.last = now

    def lasted_for(self, key: InstanceKey) -> float:
        """For how many seconds this server has had a failure without a break."""
        sighting = self._sightings.get(key)
        return time.monotonic() - sighting.since if sighting is not None else 0.0

    def held_for(self, view: ClusterView, finding: ReplicationAnalysis) -> float | None:
        """For how many more seconds its hold-down lasts; 0.0 if it is over and the evidence is from before.

        None if the hold-down does not delay the recovery.
        """
        key, hold_ms = finding.analyzed_instance_key, self._hold_down_ms(view)
        sighting = self._sightings.get(key)
        if not hold_ms or sighting is None:
            return None
        due = sighting.since + hold_ms / 1000
        left = due - time.monotonic()
        if left > 0:
            return left
        return None if _polled_since(view, key, due) else 0.0

    def _of(self, cluster: Cluster) -> EffectiveSettings:
        return settings_for(self._settings(), cluster.name, cluster.alias)

    def _hold_down_ms(self, view: ClusterView) -> int:
        settings = self._of(view.cluster)
        return hold_down_milliseconds(
            settings.FailureHoldDownMilliseconds,
            settings.FailureHoldDownMillisecondsByCluster,
            view.cluster.name,
            view.cluster.alias,
        )

    def why_not_prepare(self, view: ClusterView) -> str:
        """Why no recovery is prepared, and no witness used, while the master is in doubt; "" if it may be."""
        settings, cluster = self._settings(), view.cluster
        master = view.instance(cluster.master_key)
        checks = (
            (not cluster.id, "the cluster has no identity yet"),
            (cluster.is_fragment, "it is a fragment left by an earlier failover"),
            (not self.recoveries_enabled, "recoveries are globally disabled"),
            (any(one.cluster_id == cluster.id for one in self.recoveries_off), "its recoveries are disabled"),
            (bool(view.unread), "some of its servers have not been polled yet"),
            (master is None or master.is_downtimed, "it is unknown, or downtimed"),
            (master is not None and bool(master.maintenance), "it is under maintenance"),
            (
                not cluster_matches(settings.RecoverMasterClusterFilters, cluster.name, cluster.alias),
                "RecoverMasterClusterFilters does not match the cluster",
            ),
            (self.must_wait(cluster.id), "the last attempt failed a moment ago"),
        )
        return next((reason for applies, reason in checks if applies), "")

    def must_wait(self, cluster_id: str) -> bool:
        """An attempt failed so recently that the next is not due yet."""
        backoff = self._backoff.get(cluster_id)
        return backoff is not None and time.monotonic() < backoff.not_before

    def healthy(self, keys: set[InstanceKey]) -> None:
        """These servers have no failure: a later one is new."""
        self._tried -= keys
        for key in keys:
            self._sightings.pop(key, None)

    def failed(
        self, cluster_id: str, why: NoRecoveryReason | str = _FAILED, *, within: float = math.inf
    ) -> None:
        """An attempt did not promote a server, for this reason; a text has already been logged as an event.

        The next is due after the pause, at the latest after ``within`` seconds.
        """
        backoff = self._backoff.setdefault(cluster_id, _Backoff())
        now = time.monotonic()
        backoff.failed(now, float(self._settings().RecoveryRetryMaxSeconds))
        backoff.not_before = min(backoff.not_before, now + within)
        if isinstance(why, str):
            why = replace(_FAILED, text=f"{_FAILED.text}: {why}")
        backoff.why = why

    def refused(self, view: ClusterView) -> None:
        """A rule refused on this view: as long as it stays the same, so does the refusal."""
        backoff = self._backoff.setdefault(view.cluster.id, _Backoff())
        backoff.refused_view, backoff.refusal = _signature(view), self._refusal_on(view)

    def succeeded(self, cluster_id: str) -> None:
        self._backoff.pop(cluster_id, None)

    def clear(self) -> None:
        """Forget failed attempts and refusals."""
        self._backoff.clear()

    def reset(self) -> None:
        """A new term: another node may have acted since."""
        self.clear()
        self._sightings.clear()


_REFUSED_FOR = (
    "key", "last_check_outcome", "master_key", "executed", "retrieved_gtid_set", "gtid_purged",
    "gtid_io_pos", "read_coordinates", "receiver_state",
    "server_uuid", "version", "binlog_format", "log_bin_enabled", "log_replica_updates_enabled",
    "has_replication_filters", "sql_delay_seconds", "applier_state", "last_sql_errno", "promotion_rule",
    "data_center", "region", "semi_sync_replica_enabled", "semi_sync_master_clients", "departures",
    "is_downtimed", "maintenance", "durability", "read_only", "membership", "has_incomplete_copy",
)  # fmt: skip
"""What planning decides on: a refusal depends on it."""


def repair_name(cluster_id: str, failed: InstanceKey) -> str:
    """For ``failed``, ``succeeded`` and ``must_wait``, where no master is recovered."""
    return f"{cluster_id} {failed}"


def _signature(view: ClusterView) -> object:
    """What a refusal depends on: if it is the same, so is the refusal."""
    return tuple(tuple(getattr(instance, name) for name in _REFUSED_FOR) for instance in view.with_strays)


def _polled_since(view: ClusterView, failed: InstanceKey, due: float) -> bool:
    """The failed server and a replica of it were checked after ``due``."""
    master = view.instance(failed)
    replicas = [one for one in view.replicas_of(failed) if one.last_check_outcome is CheckOutcome.OK]
    return (master is None or master.checked_at >= due) and any(one.checked_at >= due for one in replicas)
