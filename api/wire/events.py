"""Serializes events for the API."""

from __future__ import annotations

from api.wire import json_types
from api.wire.codecs import key_to_wire
from services.node.events import Event


def event_to_wire(event: Event) -> json_types.Event:
    return {
        "Seq": event.seq,
        "At": event.at,
        "Kind": event.kind,
        "Instance": key_to_wire(event.instance),
        "Cluster": event.cluster,
        "Message": event.message,
        "Recovery": event.recovery,
    }
