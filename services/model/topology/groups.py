"""Joins the members of a replication group or Galera cluster into one tree, below one primary."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import InstanceKey

GROUP_FIELDS = ("replication_group_primary_key", "replication_group_name", "replication_group_member_state")
"""The fields that `with_primaries` can change."""


def with_primaries(
    known: dict[InstanceKey, Instance], masters: Collection[InstanceKey]
) -> dict[InstanceKey, Instance]:
    """Give all members of a group the same primary, including those that are down, expelled or stopped.

    Where every member takes writes, the one in ``masters`` remains the primary for as long as it is healthy.
    A desynced Galera node may be unable to commit, so it yields to a synced one that may be promoted.
    """
    groups: defaultdict[str, list[Instance]] = defaultdict(list)
    for server in known.values():
        if server.is_group_member:
            groups[server.replication_group_name].append(server)
    if not groups:
        return known
    primaries = {name: _primary_of(members, masters) for name, members in groups.items()}
    joined = dict(known)
    for server in known.values():
        fields: dict[str, object] = {}
        name = server.replication_group_name if server.is_group_member else server.configured_group
        if not server.is_group_member:
            if name not in primaries or not server.read_only or server.is_replica:
                continue
            fields = {"replication_group_name": name, "replication_group_member_state": "OFFLINE"}
        if fields or server.replication_group_primary_key != primaries[name]:
            joined[server.key] = with_fields(
                server, {**fields, "replication_group_primary_key": primaries[name]}
            )
    return joined


def _primary_of(members: list[Instance], masters: Collection[InstanceKey]) -> InstanceKey:
    primaries = [member for member in members if member.replication_group_member_role == "PRIMARY"]
    if not primaries:  # an election is under way, or the primary has not been polled yet
        named = (member.replication_group_primary_key for member in members)
        if primary := next((key for key in named if key.is_server_address), None):
            return primary
    places = {member.data_center for member in members if member.key in masters}
    return max(
        primaries or members,
        key=lambda member: (
            member.serves_group,
            _has_source(member),
            not member.read_only,
            member.key in masters or not (member.is_downtimed or member.promotion_rule == "must_not"),
            not member.is_desynced,
            member.key in masters,
            member.promotion_rule != "prefer_not",
            member.promotion_rule == "prefer",
            member.data_center in places,
        ),
    ).key


def _has_source(member: Instance) -> bool:
    """Return whether the group is attached to another server's tree through this member."""
    return member.is_replica and not member.replication_group_is_single_primary
