"""Sends failure notifications to webhooks. They are read from the store, so that they never delay a recovery.

Only the leader sends them. A new leader resends the incidents of the minute before its election, because the
previous leader may have died before sending them. Receivers can recognize duplicates by their id.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace

from services.changes.cluster_view import ClusterView
from services.host.times import add_seconds, utc_now
from services.integrations.publish.webhook_messages import Incident, Stage
from services.integrations.publish.webhooks import WebhookPolicy, Webhooks
from services.model.keys import InstanceKey
from services.model.records.recoveries import AnalysisEntry, AuditEntry, Recovery
from services.model.request_errors import NodeError, UnknownInstanceError
from services.planning.operations.kinds import kind_of
from services.planning.semi_sync.transitions import Transition
from services.store.errors import StoreError
from services.store.incidents import (
    FAILURE_ENDED,
    FAILURE_RETURNED,
    RecentFailures,
    recent_failures,
    unrecovered_failures,
)
from services.store.store import Store

_PERIOD_SECONDS = 60.0
_FOLLOW_SECONDS = 2.0
_FOLLOWED_SECONDS = 7 * 86400.0


class IncidentReporter:
    """Reports incidents from the Leader actor, which calls ``step`` about once per second."""

    def __init__(
        self,
        store: Store,
        policy: Callable[[], WebhookPolicy],
        event: Callable[[str], None],
        *,
        is_leader: Callable[[], bool],
        node: str,
        view_of: Callable[[InstanceKey], Awaitable[ClusterView]] | None = None,
        unstored: Callable[[], frozenset[InstanceKey]] = frozenset,
    ) -> None:
        """``unstored`` returns the servers whose failure detection is not in the store yet."""
        self._unstored = unstored
        self._view_of = view_of
        self._followed_at = 0.0
        self._store = store
        self._policy = policy
        self._is_leader = is_leader
        self._node = node
        self._webhooks = Webhooks(policy, event)
        self._sent: dict[str, str] = {}
        """The time of each incident that was sent, by incident id and deduplication key."""

    async def step(self) -> None:
        if not self._policy().is_used or not self._is_leader():
            self._sent.clear()
            return
        since = add_seconds(utc_now(), -_PERIOD_SECONDS)
        held_back = set(map(str, self._unstored()))  # "recovered" must not overtake "detected"
        try:
            recent = await recent_failures(self._store.database, since)
            changed = await self._track_unrecovered(since)
        except StoreError:  # the next step reads the same period again
            return
        for incident in (*build_incidents(recent, self._node), *changed):
            if incident.failed in held_back:
                continue
            ids = (incident.id,) if incident in changed else _deduplication_ids(incident)
            if self._sent.keys().isdisjoint(ids):
                self._webhooks.send(incident)
            self._sent[ids[0]] = self._sent[incident.id] = incident.at
        self._sent = {sent: at for sent, at in self._sent.items() if at >= since}

    async def _track_unrecovered(self, since: str) -> list[Incident]:
        """Audit unrecovered failures that ended or recurred, and return the incidents after ``since``."""
        now, changed = utc_now(), []
        if self._view_of is None or time.monotonic() < self._followed_at + _FOLLOW_SECONDS:
            return []
        self._followed_at = time.monotonic()
        for failure in await unrecovered_failures(
            self._store.database, add_seconds(now, -_FOLLOWED_SECONDS), now
        ):
            detection, change = failure.detected, failure.change
            if change is not None and change.at >= since:
                stage = Stage.ENDED if change.type == FAILURE_ENDED else Stage.DETECTED
                changed.append(_incident(detection.entry, f"audit-{change.id}", stage, change.at, self._node))
            has_ended = change is not None and change.type == FAILURE_ENDED
            if (has_ended and not failure.is_active) or detection.at >= now:
                continue
            key = detection.entry.analyzed_instance_key
            if await _is_still_failing(key, self._view_of) is has_ended:
                kind = FAILURE_RETURNED if has_ended else FAILURE_ENDED
                word = "has recurred" if has_ended else "ended without a recovery"
                message = f"{detection.entry.analysis} of {key} {word}"
                await self._store.audit.add(AuditEntry(at=now, type=kind, instance=key, message=message))
        return changed

    async def stop(self) -> None:
        await self._webhooks.stop()


async def _is_still_failing(
    key: InstanceKey, view_of: Callable[[InstanceKey], Awaitable[ClusterView]]
) -> bool | None:
    """Return whether the server still has a failure that needs a recovery, or None if unknown."""
    try:
        view = await view_of(key)
    except NodeError as error:
        return False if isinstance(error, UnknownInstanceError) else None
    if view.cluster.is_fragment:  # another tool has replaced the master
        return False
    if any(finding.analyzed_instance_key == key and finding.actionable for finding in view.findings):
        return True
    server = view.instance(key)
    return False if server is not None and server.is_last_check_valid else None


def _deduplication_ids(incident: Incident) -> tuple[str, ...]:
    """Return the ids of this incident and of any others that make it redundant. A failure may be stored again
    during its recovery, or be stored first as not actionable."""
    if incident.stage is not Stage.DETECTED or incident.recovery:
        return (incident.id,)
    same = f"{incident.key} {incident.failure}"
    actionable, other = f"{same} actionable", f"{same} other"
    return (actionable, incident.id) if incident.actionable else (other, actionable, incident.id)


def build_incidents(recent: RecentFailures, node: str) -> Iterator[Incident]:
    """Yield incidents for the recent detections, finished recoveries and acknowledgements, in that order."""
    for detection in recent.detected:
        incident = _incident(detection.entry, f"detection-{detection.id}", Stage.DETECTED, detection.at, node)
        yield replace(incident, actionable=detection.is_actionable)
    for recovery in recent.ended:
        if kind_of(recovery.type).is_policy_change:
            yield from [_protection_incident(recovery, node)] if recovery.is_successful else ()
            continue
        stage = Stage.RECOVERED if recovery.is_successful else Stage.NOT_RECOVERED
        yield _recovery_incident(recovery, stage, recovery.recovery_end_timestamp, node)
    for recovery in recent.acknowledged:
        yield _recovery_incident(recovery, Stage.ACKNOWLEDGED, recovery.acknowledged_at, node)


def _protection_incident(operation: Recovery, node: str) -> Incident:
    """Build a semi-sync protection incident. Restoration is sent as an acknowledgement to close the alert."""
    if operation.type == Transition.SUSPEND:
        incident = _recovery_incident(operation, Stage.DETECTED, operation.recovery_end_timestamp, node)
    else:
        incident = _recovery_incident(operation, Stage.ACKNOWLEDGED, operation.recovery_end_timestamp, node)
        incident = replace(incident, by="orchestray", comment="a replica has caught up")
    return replace(incident, failure="UnprotectedMaster")


def _recovery_incident(recovery: Recovery, stage: Stage, at: str, node: str) -> Incident:
    number = recovery.uid.partition(":")[0]
    incident = _incident(recovery.analysis_entry, f"{number}-{stage.value}", stage, at, node)
    if kind_of(recovery.type).is_takeover:
        incident = replace(incident, failure=recovery.type, actionable=False)
    successor = recovery.successor_key
    return replace(
        incident,
        successor=str(successor) if successor.is_server_address else "",
        lost=tuple(map(str, recovery.lost_replicas)),
        errors=recovery.all_errors,
        recovery=recovery.uid,
        by=recovery.acknowledged_by,
        comment=recovery.acknowledged_comment,
    )


def _incident(entry: AnalysisEntry, message_id: str, stage: Stage, at: str, node: str) -> Incident:
    return Incident(
        id=message_id,
        stage=stage,
        at=at,
        failure=entry.analysis,
        failed=str(entry.analyzed_instance_key),
        cluster=entry.cluster_alias or entry.cluster_name,
        cluster_id=entry.cluster_id,
        node=node,
    )
