"""Describes how the last polls of a cluster's servers differ from its record."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from services.cluster_record.lost_data import describe_data_loss, parse_gtids_for, transactions_on
from services.model.gtid_text import format_gtids
from services.model.holdings import exclude_originated_on
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterRecord, Member, WriteState


@dataclass(frozen=True, slots=True)
class Difference:
    server: InstanceKey
    text: str


def find_differences(record: ClusterRecord, servers: Mapping[InstanceKey, Instance]) -> list[Difference]:
    """Compare the recorded master and its members with the record. Members that have left are ignored."""
    master = servers[record.master]
    found = [Difference(master.key, text) for text in _of_master(record, master, servers)]
    for member in record.members:
        if member.key != master.key and member.key in servers and not member.has_left:
            found += (
                Difference(member.key, text) for text in _of_member(member, servers[member.key], master)
            )
    return found


def _of_master(
    record: ClusterRecord, master: Instance, servers: Mapping[InstanceKey, Instance]
) -> Iterator[str]:
    if not master.is_last_check_valid:
        yield f"{master.key} is unreachable"
        return
    if loss := describe_data_loss(master, servers.values(), record):
        yield f"{master.key} has lost data: {loss}"
    if master.is_replica and not master.is_co_master:
        yield f"{master.key} is the recorded master, but is a replica of {master.master_key}"
    if master.read_only and record.writes is WriteState.WRITABLE:
        yield f"{master.key} is read-only, but was last recorded as writable"


def _of_member(member: Member, server: Instance, master: Instance) -> Iterator[str]:
    key, baseline = member.key, member.baseline
    if not server.is_last_check_valid:
        yield f"{key} is unreachable"
        return
    if baseline.server_uuid not in ("", server.server_uuid):
        yield f"{key} has the server_uuid {server.server_uuid}, not the recorded {baseline.server_uuid}"
    if server.cluster_name != master.cluster_name:
        source = f"replicates from {server.master_key}" if server.is_replica else "has no source"
        yield f"{key} is outside the tree of {master.key}: it {source}"
    elif server.is_replica and not server.replication_running:
        yield f"{key} does not replicate from {server.master_key}: a thread is stopped or cannot connect"
    if member.is_ahead:
        yield f"{key} has transactions that {master.key} has lost"
    if not server.read_only and not baseline.is_writable and not server.in_group:
        yield f"{key} is writable, but was last recorded as read-only"
    extra = transactions_on(server, master) - parse_gtids_for(master, master.executed)
    # A replica that was polled after the master also has the master's later transactions.
    if new := exclude_originated_on(extra, master, ()) - parse_gtids_for(master, baseline.extra_gtids):
        yield f"{key} has {format_gtids(new)}, which is neither on {master.key} nor in the record"
