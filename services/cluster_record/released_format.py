"""Converts a member to and from the row of values that release 0fbb477 stores."""

from __future__ import annotations

from typing import Any, NamedTuple

from services.model.keys import InstanceKey
from services.model.records.cluster_record import Baseline, Member, MemberState, Place, Role


class _Row(NamedTuple):
    key: tuple[str, int]
    server_uuid: str
    role: str
    is_detached: bool
    is_writable: bool
    has_left: bool
    history: str
    acknowledging_run: int = 0
    is_unconfirmed: bool = False
    was_promoted: bool = False
    was_restored: bool = False
    diverged_run: int = 0
    orphaned_gtids: str = ""
    are_gtids_reused: bool = False
    old_orphans: str = ""
    old_errant: str = ""


def member_to_row(member: Member) -> _Row:
    baseline = member.baseline
    return _Row(
        key=(member.key.hostname, member.key.port),
        server_uuid=baseline.server_uuid,
        role=member.role.value,
        is_detached=member.is_detached,
        is_writable=baseline.is_writable,
        has_left=member.has_left,
        history=member.state.value if member.is_ahead else "same",
        acknowledging_run=member.acknowledging_run,
        is_unconfirmed=baseline.place is Place.UNKNOWN,
        was_promoted=member.state is MemberState.OWN_WRITES,
        was_restored=member.state is MemberState.UNVERIFIED,
        diverged_run=member.diverged_run,
        orphaned_gtids=member.orphaned_gtids,
        are_gtids_reused=member.are_gtids_reused,
        old_orphans=baseline.extra_gtids,
        old_errant=baseline.extra_gtids,
    )


def member_from_row(values: list[Any]) -> Member:
    row = _Row(*values[: len(_Row._fields)])
    states = (
        (row.history == "diverged", MemberState.DIVERGED),
        (row.history == "ahead", MemberState.AHEAD),
        (row.was_promoted, MemberState.OWN_WRITES),
        (row.was_restored, MemberState.UNVERIFIED),
    )
    places = (
        (row.has_left, Place.LEFT),
        (row.is_unconfirmed, Place.UNKNOWN),
        (row.is_detached, Place.DETACHED),
    )
    extra = (gtids for gtids in (row.old_orphans, row.old_errant) if isinstance(gtids, str))  # or only a flag
    return Member(
        key=InstanceKey(*row.key),
        role=Role(row.role),
        state=next((state for applies, state in states if applies), MemberState.FOLLOWING),
        baseline=Baseline(
            server_uuid=row.server_uuid,
            place=next((place for applies, place in places if applies), Place.IN_TREE),
            is_writable=row.is_writable,
            extra_gtids=",".join(dict.fromkeys(filter(None, extra))),
        ),
        acknowledging_run=row.acknowledging_run,
        orphaned_gtids=row.orphaned_gtids,
        are_gtids_reused=row.are_gtids_reused,
        diverged_run=row.diverged_run,
    )
