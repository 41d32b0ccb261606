"""Builds webhook payloads in orchestray's own signed JSON format and for Slack, Teams and PagerDuty.

This module does no I/O. The signature follows Standard Webhooks, so existing libraries can verify it. It is
an HMAC-SHA256 of the message ID, the timestamp and the body.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

_PREFIX = "whsec_"


class Stage(StrEnum):
    """A stage in the life cycle of a failure."""

    DETECTED = "detected"
    RECOVERED = "recovered"
    NOT_RECOVERED = "not-recovered"
    ACKNOWLEDGED = "acknowledged"
    ENDED = "ended"  # without a recovery


@dataclass(frozen=True, slots=True, kw_only=True)
class Incident:
    """A notification about one stage of a failure. Servers are given as ``host:port``, and times in UTC."""

    id: str
    """The message ID, which stays the same when delivery is retried."""
    stage: Stage
    at: str
    failure: str
    """The analysis code, or the name of a planned takeover."""
    failed: str
    cluster: str
    """The alias of the cluster."""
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
        """Return the deduplication key that all stages of one failure share."""
        return f"orchestray/{self.cluster_id}/{self.failed}"

    @property
    def text(self) -> str:
        what = f"{self.failure} of {self.failed} in {self.cluster}"
        if self.stage is Stage.DETECTED:
            return what
        if self.stage is Stage.ACKNOWLEDGED:
            return f"{what}: acknowledged by {self.by}{f': {self.comment}' if self.comment else ''}"
        if self.stage is Stage.ENDED:
            return f"{what}: ended without a recovery"
        if self.stage is Stage.NOT_RECOVERED:
            return f"{what}: not recovered: {'; '.join(self.errors) or 'see the audit log'}"
        promoted = f"{self.successor} took over" if self.successor else "recovered"
        lost = f"; lost: {', '.join(self.lost)}" if self.lost else ""
        return f"{what}: {promoted}{lost}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadersChange:
    """A notification of a cluster's readers. It is meant for programs, so only ``WebhookURL`` gets it."""

    id: str
    at: str
    cluster: str
    cluster_id: str
    readers: tuple[str, ...]

    @property
    def text(self) -> str:
        return f"readers of {self.cluster}: {', '.join(self.readers) or 'none'}"

    def as_json(self) -> Mapping[str, Any]:
        data = {
            "text": self.text,
            "cluster": self.cluster,
            "cluster_id": self.cluster_id,
            "readers": self.readers,
        }
        return {"type": "readers.changed", "timestamp": self.at, "data": data}


@dataclass(frozen=True, slots=True, kw_only=True)
class FindingChange:
    """A notification that a finding has begun or ended. PagerDuty does not get it."""

    id: str
    at: str
    has_ended: bool
    cluster: str
    cluster_id: str
    server: str
    code: str
    severity: str
    reason: str
    remedy: str

    @property
    def text(self) -> str:
        if self.has_ended:
            return f"{self.cluster}: {self.code} of {self.server} has ended"
        return f"{self.cluster} ({self.severity}): {self.reason}; {self.remedy}"

    def as_json(self) -> Mapping[str, Any]:
        names = ("text", "cluster", "cluster_id", "server", "code", "severity", "reason", "remedy")
        data = {"key": f"orchestray/{self.cluster_id}/{self.server}/{self.code}"}
        data |= {name: getattr(self, name) for name in names}
        return {
            "type": "finding.ended" if self.has_ended else "finding.began",
            "timestamp": self.at,
            "data": data,
        }


Message = Incident | ReadersChange | FindingChange
Form = Callable[[Incident, str], Mapping[str, Any] | None]
"""Builds a payload from an incident and the PagerDuty routing key. It returns None if nothing is sent."""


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


_SLACK_EMOJI = {
    Stage.DETECTED: ":red_circle:",
    Stage.RECOVERED: ":large_green_circle:",
    Stage.NOT_RECOVERED: ":rotating_light:",
    Stage.ACKNOWLEDGED: ":white_check_mark:",
    Stage.ENDED: ":white_check_mark:",
}


def as_slack(incident: Incident, _key: str = "") -> Mapping[str, Any]:
    return _slack_message(_SLACK_EMOJI[incident.stage], incident.text)


def _slack_message(emoji: str, text: str) -> Mapping[str, Any]:
    escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
    return {"text": f"{emoji} {escaped}"}


def as_teams(incident: Incident, _key: str = "") -> Mapping[str, Any]:
    return _teams_card(incident.text, incident.stage in (Stage.RECOVERED, Stage.ACKNOWLEDGED, Stage.ENDED))


def _teams_card(text: str, is_good: bool) -> Mapping[str, Any]:
    """Build an Adaptive Card for a Teams workflow that posts incoming webhook requests."""
    colour = "Good" if is_good else "Attention"
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "body": [{"type": "TextBlock", "text": text, "wrap": True, "color": colour}],
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return {"type": "message", "attachments": [attachment]}


def as_pagerduty(incident: Incident, key: str = "") -> Mapping[str, Any] | None:
    """Build a PagerDuty event. Detection triggers the alert; acknowledgement or the failure's end clears it.

    Return None for failures that need no recovery, because they are never acknowledged in orchestray.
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
"""The payload builders, keyed by the configuration key that holds the destination URL."""


def payload_for(name: str, message: Message, pagerduty_key: str) -> Mapping[str, Any] | None:
    """Build the payload for the receiver with this key in `FORMS`, or return None if it gets none."""
    if isinstance(message, Incident):
        return FORMS[name](message, pagerduty_key)
    if name == "WebhookURL":
        return message.as_json()
    if isinstance(message, ReadersChange) or name == "PagerDutyURL":
        return None
    if name == "TeamsWebhookURL":
        return _teams_card(message.text, message.has_ended)
    return _slack_message(":white_check_mark:" if message.has_ended else ":warning:", message.text)


def signed_headers(message_id: str, seconds: int, body: bytes, secret: str) -> Mapping[str, str]:
    """Return the webhook headers, with a signature only if there is a secret. ``seconds`` is a Unix time."""
    headers = {"webhook-id": message_id, "webhook-timestamp": str(seconds)}
    if secret:
        content = f"{message_id}.{seconds}.".encode() + body
        digest = hmac.new(_signing_key(secret), content, hashlib.sha256).digest()
        headers["webhook-signature"] = f"v1,{base64.b64encode(digest).decode()}"
    return headers


def _signing_key(secret: str) -> bytes:
    """Return the HMAC key. As in Standard Webhooks libraries, the text after ``whsec_`` is base64."""
    if secret.startswith(_PREFIX):
        try:
            return base64.b64decode(secret.removeprefix(_PREFIX), validate=True)
        except binascii.Error:
            pass
    return secret.encode()


def encode_body(message: Mapping[str, Any]) -> bytes:
    return json.dumps(message, ensure_ascii=False).encode("utf-8", "replace")
