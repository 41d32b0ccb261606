"""Converts a cluster record to and from JSON, for the store and for the journal of a failover."""

from __future__ import annotations

import json

import msgspec

from services.model.keys import NO_KEY
from services.model.records.cluster_record import ClusterRecord, Member
from services.model.records.old_formats import convert_member, key_fields

_DEFAULT_MEMBER = msgspec.to_builtins(Member(key=NO_KEY))


def encode_record(record: ClusterRecord) -> str:
    values = msgspec.to_builtins(record)
    values["named_members"] = [
        {name: value for name, value in member.items() if value != _DEFAULT_MEMBER[name]}
        for member in values["members"]
    ]
    values |= {"members": [], "master": (record.master.hostname, record.master.port)}
    values["lossless_gtids"] = values.pop("required_gtids")
    return json.dumps(values, separators=(",", ":"))


def decode_record(text: str) -> ClusterRecord:
    """Parse a stored record, ignoring fields that a later version has added. Raises ValueError."""
    try:
        values = json.loads(text)
        values |= {
            "members": values.get("named_members") or [*map(convert_member, values["members"])],
            "master": key_fields(*values["master"]),
            "required_gtids": values.get("lossless_gtids", ""),
        }
        return msgspec.convert(values, ClusterRecord)
    except (AttributeError, KeyError, TypeError, msgspec.ValidationError) as error:
        raise ValueError(f"not a cluster record: {error!r}") from None
