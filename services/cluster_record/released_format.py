"""Converts a member to and from the row of values that release 0fbb477 stores."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from services.cluster_record.record import History, Member, Role
from services.model.keys import InstanceKey

__all__ = ["member_from_row", "member_to_row"]

_COLUMNS = tuple(field.name for field in fields(Member))


def member_to_row(member: Member) -> list[object]:
    return [(member.key.hostname, member.key.port), *(getattr(member, name) for name in _COLUMNS[1:])]


def member_from_row(values: list[Any]) -> Member:
    named = dict(zip(_COLUMNS, values, strict=False))
    named.update(key=InstanceKey(*named["key"]), role=Role(named["role"]), history=History(named["history"]))
    for name in ("old_orphans", "old_errant"):  # a stored record may hold only a flag here
        if isinstance(named.get(name), bool):
            del named[name]
    return Member(**named)
