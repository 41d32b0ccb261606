"""Converts a cluster record to and from JSON, for the store and for the journal of a failover.

Members are stored by field name. Each record also has them in the form of release 0fbb477, whose nodes would
discard it otherwise, so that versions can be mixed and a rollback stays possible.
"""

from __future__ import annotations

import json
from typing import Any

import msgspec

from services.cluster_record.released_format import member_from_row, member_to_row
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.cluster_record import ClusterRecord, Member

_REQUIRED = "lossless_gtids"  # the name under which release 0fbb477 reads it
_DEFAULT_MEMBER = msgspec.to_builtins(Member(key=NO_KEY))


def encode_record(record: ClusterRecord) -> str:
    values = msgspec.to_builtins(record)
    values["named_members"] = [_without_defaults(member, _DEFAULT_MEMBER) for member in values["members"]]
    values["members"] = [member_to_row(member) for member in record.members]
    values["master"] = record.master.hostname, record.master.port
    values[_REQUIRED] = values.pop("required_gtids")
    return json.dumps(values, separators=(",", ":"))


def _without_defaults(values: dict[str, Any], defaults: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value != defaults[name]}


def decode_record(text: str) -> ClusterRecord:
    """Parse a stored record, ignoring fields that a later version has added. Raises ValueError."""
    try:
        values = json.loads(text)
        members = values.get("named_members") or msgspec.to_builtins(
            [*map(member_from_row, values["members"])]
        )
        master = msgspec.to_builtins(InstanceKey(*values["master"]))
        return msgspec.convert(
            values | {"members": members, "master": master, "required_gtids": values.get(_REQUIRED, "")},
            ClusterRecord,
        )
    except (AttributeError, KeyError, TypeError, msgspec.ValidationError) as error:
        raise ValueError(f"not a cluster record: {error!r}") from None
