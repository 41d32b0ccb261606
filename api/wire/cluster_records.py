"""Serializes the cluster record, an orchestray extension, with what differs from it."""

from __future__ import annotations

from typing import TypedDict

from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from services.model.records.cluster_record import Member
from services.views.cluster_records import RecordView, summarize_member
from services.views.words import ShortNames


class RecordedMember(TypedDict):
    """A member. The fields after ``State`` describe it as of when the master was last writable."""

    InstanceKey: Key
    Name: str
    Role: str
    """One of ``master``, ``replica`` and ``group-member``. An old master keeps its role until it rejoins."""
    State: str
    """One of ``following``, ``unverified``, ``has own writes``, ``ahead`` and ``diverged``."""
    Place: str
    """One of ``in the tree``, ``unknown``, ``detached`` and ``left``."""
    Summary: str
    """The state and the place in a few words."""
    ServerUUID: str
    IsWritable: bool
    ExtraGtids: str


class RecordDifference(TypedDict):
    InstanceKey: Key
    Message: str


class WriteObjection(TypedDict):
    Condition: str
    Message: str
    Fix: str


class RecordedCluster(TypedDict):
    """What orchestray remembers of a cluster, and how the last polls differ from that."""

    ClusterName: str
    ClusterAlias: str
    MasterKey: Key
    """The recorded master. The port is 0 if nothing is recorded yet."""
    MasterName: str
    Kind: str
    """One of ``asynchronous``, ``standby``, ``group`` and ``galera``."""
    Writes: str
    """How the master was last seen, restarts aside: ``writable``, ``read-only``, or ``never`` writable."""
    GtidSet: str
    RequiredGtids: str
    """The transactions that any writable master must have."""
    Members: list[RecordedMember]
    """The members other than the master."""
    Differences: list[RecordDifference]
    Objections: list[WriteObjection]
    """If the master is read-only: the conditions of the write gate that ``set-writeable`` would override."""


def record_to_wire(view: RecordView, names: ShortNames) -> RecordedCluster:
    record = view.record
    return {
        "ClusterName": view.cluster.name,
        "ClusterAlias": view.cluster.alias,
        "MasterKey": key_to_wire(record.master),
        "MasterName": names(record.master) if record.members else "",
        "Kind": record.kind.value,
        "Writes": record.writes.value,
        "GtidSet": ",".join(dict.fromkeys("".join(record.gtid_set.split()).split(","))),
        "RequiredGtids": record.required_gtids,
        "Members": [
            _member_to_wire(member, view, names) for member in record.members if member.key != record.master
        ],
        "Differences": [
            {"InstanceKey": key_to_wire(difference.server), "Message": difference.text}
            for difference in view.differences
        ],
        "Objections": [
            {"Condition": objection.kind.value, "Message": objection.cause, "Fix": objection.fix}
            for objection in view.objections
        ],
    }


def _member_to_wire(member: Member, view: RecordView, names: ShortNames) -> RecordedMember:
    return {
        "InstanceKey": key_to_wire(member.key),
        "Name": names(member.key),
        "Role": member.role.value,
        "State": member.state.value,
        "Place": member.baseline.place.value,
        "Summary": "not reached yet" if member.key in view.unpolled else summarize_member(member),
        "ServerUUID": member.baseline.server_uuid,
        "IsWritable": member.baseline.is_writable,
        "ExtraGtids": member.baseline.extra_gtids,
    }
