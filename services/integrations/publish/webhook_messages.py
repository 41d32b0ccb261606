"""The messages of webhooks: our own JSON with its signature, and those of Slack, Teams and PagerDuty. Pure.

The signature is that of Standard Webhooks, for which there are libraries: HMAC-SHA256 over the id, the time
and the body.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any

__all__ = [
    "FORMS",
    "Incident",
    "Stage",
    "as_json",
    "as_pagerduty",
    "as_slack",
    "as_teams",
    "body_of",
    "signed_headers",
]

_PREFIX = "whsec_"


class Stage(str, Enum):
    """What has happened to a failure."""

    DETECTED = "detected"
    RECOVERED = "recovered"
    NOT_RECOVERED = "not-recovered"
    ACKNOWLEDGED = "acknowledged"
    ENDED = "ended"  # without a recovery


@dataclass(frozen=True, slots=True, kw_only=True)
class Incident:
    """One stage of a failure. Servers are ``host:port``, times UTC."""

    id: str
    """Of this message: the same if it is sent again."""
    stage: Stage
    at: str
    failure: str
    """The code, or the name of a planned takeover."""
    failed: str
    cluster: str
    """The alias."""
    cluster_id: str
    actionable: bool = True
    successor: str = ""
    lost: tuple[str, ...] = ()
    errors: tuple[str, ...] = ()
    recovery: str = ""
    by: str = ""
    comment: str = ""
    node: str = ""

    @property
    def key(self) -> str:
        """What all stages of one failure have in common."""
        return f"orchestray/{self.cluster_id}/{self.failed}"

    @property
    def text(self) -> str:
        """In one sentence."""
        what = f"{self.failure} of {self.failed} in {self.cluster}"
        if self.stage is Stage.DETECTED:
            return what
        if self.stage is Stage.ACKNOWLEDGED:
            return f"{what}: acknowledged by {self.by}{f': {self.comment}' if self.comment else ''}"
        if self.stage is Stage.ENDED:
            return f"{what}: ended without a recovery"
        if self.stage is Stage.NOT_RECOVERED:
            return f"{what}: not recovered: {'; '.join(self.errors) or 'see the audit'}"
        promoted = f"{self.successor} took over" if self.successor else "recovered"
        lost = f"; lost: {', '.join(self.lost)}" if self.lost else ""
        return f"{what}: {promoted}{lost}"


Form = Callable[[Incident, str], Mapping[str, Any] | None]
"""The message for an incident, and for the key that PagerDuty wants in it; None: there is none."""


def as_json(incident: Incident, _key: str = "") -> Mapping[str, Any]:
    return {
        "type": f"failure.{incident.stage.value}",
        "timestamp": incident.at,
        "data": {
            "key": incident.key,
            "text": incident.text,
            "failure": incident.failure,
            "failed": incident.failed,
            "cluster": incident.cluster,
            "cluster_id": incident.cluster_id,
            "actionable": incident.actionable,
            "successor": incident.successor,
            "lost_replicas": list(incident.lost),
            "errors": list(incident.errors),
            "recovery": incident.recovery,
            "acknowledged_by": incident.by,
            "comment": incident.comment,
            "node": incident.node,
        },
    }


_MARKS = {
    Stage.DETECTED: ":red_circle:",
    Stage.RECOVERED: ":large_green_circle:",
    Stage.NOT_RECOVERED: ":rotating_light:",
    Stage.ACKNOWLEDGED: ":white_check_mark:",
    Stage.ENDED: ":white_check_mark:",
}


def as_slack(incident: Incident, _key: str = "") -> Mapping[str, Any]:
    escaped = incident.text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    return {"text": f"{_MARKS[incident.stage]} {escaped}"}


def as_teams(incident: Incident, _key: str = "") -> Mapping[str, Any]:
    """For a workflow that posts what a webhook receives."""
    colour = "Good" if incident.stage in (Stage.RECOVERED, Stage.ACKNOWLEDGED, Stage.ENDED) else "Attention"
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "body": [{"type": "TextBlock", "text": incident.text, "wrap": True, "color": colour}],
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return {"type": "message", "attachments": [attachment]}


def as_pagerduty(incident: Incident, key: str = "") -> Mapping[str, Any] | None:
    """Opened at the detection, and resolved at the acknowledgement or when the failure ends by itself.

    Only for failures that call for a recovery: nobody would acknowledge the others here.
    """
    if not incident.actionable:
        return None
    common = {"routing_key": key, "dedup_key": incident.key}
    if incident.stage in (Stage.ACKNOWLEDGED, Stage.ENDED):
        return {**common, "event_action": "resolve"}
    payload = {
        "summary": incident.text[:1024],
        "source": incident.failed,
        "severity": "warning" if incident.stage is Stage.RECOVERED else "critical",
        "timestamp": incident.at,
        "component": "mysql",
        "group": incident.cluster,
        "class": incident.failure,
        "custom_details": as_json(incident)["data"],
    }
    return {**common, "event_action": "trigger", "client": "orchestray", "payload": payload}


FORMS: Mapping[str, Form] = {
    "WebhookURL": as_json,
    "SlackWebhookURL": as_slack,
    "TeamsWebhookURL": as_teams,
    "PagerDutyURL": as_pagerduty,
}
"""By the key of the configuration that says where the message goes."""


def signed_headers(message_id: str, seconds: int, body: bytes, secret: str) -> Mapping[str, str]:
    """``seconds`` since 1970. Without a secret there is no signature."""
    headers = {"webhook-id": message_id, "webhook-timestamp": str(seconds)}
    if secret:
        content = f"{message_id}.{seconds}.".encode() + body
        digest = hmac.new(_key_of(secret), content, hashlib.sha256).digest()
        headers["webhook-signature"] = f"v1,{base64.b64encode(digest).decode()}"
    return headers


def _key_of(secret: str) -> bytes:
    """With that prefix the rest is base64, as libraries for Standard Webhooks have it."""
    if secret.startswith(_PREFIX):
        try:
            return base64.b64decode(secret.removeprefix(_PREFIX), validate=True)
        except binascii.Error:
            pass
    return secret.encode()


def body_of(message: Mapping[str, Any]) -> bytes:
    return json.dumps(message, ensure_ascii=False).encode("utf-8", "replace")
