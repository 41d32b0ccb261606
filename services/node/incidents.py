"""Sends news of failures to webhooks. They are read from the store, so that no recovery waits for this.

The acting node sends. What happened less than a minute before it began to act is sent again, because the node
before it may have died with the message: receivers know it by its id.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from services.planning.durability import DURABILITY_OPERATIONS, Transition
from services.planning.request import TAKEOVERS
from services.publish.webhook_messages import Incident, Stage
from services.publish.webhooks import WebhookPolicy, Webhooks
from services.store.errors import StoreError
from services.store.incidents import RecentFailures, recent_failures
from services.store.store import Store
from services.store.times import shifted, utc_now
from services.topology.records import AnalysisEntry, Recovery

__all__ = ["IncidentReporter", "incidents_of"]

_PERIOD_SECONDS = 60.0


class IncidentReporter:
    """Belongs to the Leader; ``step`` is called each second or so."""

    def __init__(
        self,
        store: Store,
        policy: Callable[[], WebhookPolicy],
        event: Callable[[str], None],
        *,
        acts: Callable[[], bool],
        node: str,
    ) -> None:
        self._store = store
        self._policy = policy
        self._acts = acts
        self._node = node
        self._webhooks = Webhooks(policy, event)
        self._sent: dict[str, str] = {}
        """When each happened, by its ids."""

    async def step(self) -> None:
        if not self._policy().is_used or not self._acts():
            self._sent.clear()
            return
        since = shifted(utc_now(), -_PERIOD_SECONDS)
        try:
            recent = await recent_failures(self._store.database, since)
        except StoreError:  # the next step reads the same again
            return
        for incident in incidents_of(recent, self._node):
            ids = _ids_of(incident)
            if self._sent.keys().isdisjoint(ids):
                self._webhooks.send(incident)
            self._sent[ids[0]] = self._sent[incident.id] = incident.at
        self._sent = {sent: at for sent, at in self._sent.items() if at >= since}

    async def stop(self) -> None:
        await self._webhooks.stop()


def _ids_of(incident: Incident) -> tuple[str, ...]:
    """Of this one, and of others that make it superfluous. The store may get a failure again while it is
    recovered, or first as one that calls for no recovery.
    """
    if incident.stage is not Stage.DETECTED or incident.recovery:
        return (incident.id,)
    same = f"{incident.key} {incident.failure}"
    actionable, other = f"{same} actionable", f"{same} other"
    return (actionable, incident.id) if incident.actionable else (other, actionable, incident.id)


def incidents_of(recent: RecentFailures, node: str) -> Iterator[Incident]:
    """In the order of their stages."""
    for found in recent.detected:
        incident = _incident(found.entry, f"detection-{found.id}", Stage.DETECTED, found.at, node)
        yield replace(incident, actionable=found.is_actionable)
    for recovery in recent.ended:
        if recovery.type in DURABILITY_OPERATIONS:
            yield from [_of_protection(recovery, node)] if recovery.is_successful else ()
            continue
        stage = Stage.RECOVERED if recovery.is_successful else Stage.NOT_RECOVERED
        yield _of_recovery(recovery, stage, recovery.recovery_end_timestamp, node)
    for recovery in recent.acknowledged:
        yield _of_recovery(recovery, Stage.ACKNOWLEDGED, recovery.acknowledged_at, node)


def _of_protection(operation: Recovery, node: str) -> Incident:
    """An acknowledgement is what closes an alert, so restored protection is reported as one."""
    if operation.type == Transition.SUSPEND:
        incident = _of_recovery(operation, Stage.DETECTED, operation.recovery_end_timestamp, node)
    else:
        incident = _of_recovery(operation, Stage.ACKNOWLEDGED, operation.recovery_end_timestamp, node)
        incident = replace(incident, by="orchestray", comment="a replica has caught up")
    return replace(incident, failure="UnprotectedMaster")


def _of_recovery(recovery: Recovery, stage: Stage, at: str, node: str) -> Incident:
    number = recovery.uid.partition(":")[0]
    incident = _incident(recovery.analysis_entry, f"{number}-{stage.value}", stage, at, node)
    if recovery.type in TAKEOVERS:
        incident = replace(incident, failure=recovery.type, actionable=False)
    successor = recovery.successor_key
    return replace(
        incident,
        successor=str(successor) if successor.names_a_server else "",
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
