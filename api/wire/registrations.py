"""Serializes maintenance entries, promotion rules, host attributes and tags for the API."""

from __future__ import annotations

from api.wire import json_types
from api.wire.codecs import key_to_wire
from services.host.times import seconds_until
from services.model.records.registrations import CandidateRule, HostAttribute, InstanceTag, Maintenance


def maintenance_to_wire(maintenance: Maintenance) -> json_types.Maintenance:
    return {
        "MaintenanceId": maintenance.id,
        "Key": key_to_wire(maintenance.key),
        "BeginTimestamp": maintenance.begins_at,
        "SecondsElapsed": max(0, int(-seconds_until(maintenance.begins_at))),
        "IsActive": True,
        "Owner": maintenance.owner,
        "Reason": maintenance.reason,
    }


def candidate_to_wire(rule: CandidateRule) -> json_types.CandidateDatabaseInstance:
    return {
        "Hostname": rule.key.hostname,
        "Port": rule.key.port,
        "PromotionRule": rule.promotion_rule,
        "LastSuggestedString": rule.last_suggested,
        "PromotionRuleExpiry": rule.expires_at,
    }


def attribute_to_wire(attribute: HostAttribute) -> json_types.HostAttributes:
    """Serialize a host attribute. ``ExpireTimestamp`` is empty because attributes never expire."""
    return {
        "Hostname": attribute.hostname,
        "AttributeName": attribute.name,
        "AttributeValue": attribute.value,
        "SubmitTimestamp": attribute.submitted_at,
        "ExpireTimestamp": "",
    }


def tag_to_wire(tag: InstanceTag) -> str:
    return f"{tag.name}={tag.value}"
