"""What webhooks take from the configuration."""

from __future__ import annotations

from services.config import Settings
from services.publish.webhooks import WebhookPolicy

__all__ = ["webhook_policy"]


def webhook_policy(settings: Settings) -> WebhookPolicy:
    if settings.ObserveOnly:
        return WebhookPolicy()
    return WebhookPolicy(
        addresses={
            "WebhookURL": settings.WebhookURL.reveal(),
            "SlackWebhookURL": settings.SlackWebhookURL.reveal(),
            "TeamsWebhookURL": settings.TeamsWebhookURL.reveal(),
            "PagerDutyURL": settings.PagerDutyURL,
        },
        secret=settings.WebhookSecret.reveal(),
        pagerduty_key=settings.PagerDutyRoutingKey.reveal(),
        retry_seconds=float(settings.WebhookRetrySeconds),
    )
