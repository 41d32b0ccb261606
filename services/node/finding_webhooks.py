"""Sends findings to the webhooks. They have their own queues, so they never displace a failure's message."""

from __future__ import annotations

import uuid
from collections.abc import Callable

from services.analysis.catalog import Severity
from services.analysis.finding import Finding
from services.config import Settings
from services.host.times import utc_now
from services.integrations.publish.webhook_messages import FindingChange
from services.integrations.publish.webhooks import Webhooks
from services.model.keys import NO_KEY
from services.model.records.recoveries import ReportEvent
from services.model.topology.tree import Cluster
from services.policies.integrations import webhook_policy


class FindingWebhooks:
    """Sends only on the leader, and only with ``WebhookFindings``."""

    def __init__(
        self, settings: Callable[[], Settings], event: ReportEvent, *, is_leader: Callable[[], bool]
    ) -> None:
        self._settings, self._is_leader = settings, is_leader
        self._webhooks = Webhooks(
            lambda: webhook_policy(settings()), lambda text: event("hook", text, NO_KEY, "")
        )

    def send(self, finding: Finding, cluster: Cluster, has_ended: bool) -> None:
        if not self._settings().WebhookFindings or not self._is_leader() or finding.severity is Severity.INFO:
            return
        change = FindingChange(
            id=uuid.uuid4().hex,
            at=utc_now(),
            has_ended=has_ended,
            cluster=cluster.alias or cluster.name,
            cluster_id=cluster.id,
            server=str(finding.server),
            code=finding.code.value,
            severity=str(finding.severity),
            reason=finding.reason,
            remedy=finding.remedy,
        )
        self._webhooks.send(change)

    async def stop(self) -> None:
        await self._webhooks.stop()
