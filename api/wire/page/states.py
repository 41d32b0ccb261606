"""Clusters and servers with their states, in the JSON of the page."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

from api.wire.codecs import key_to_wire
from api.wire.page.clusters import ClusterState, Standing, Successor, Tone
from api.wire.page.trees import ChannelState, ServerState
from services.host.times import utc_now
from services.model.channel import Channel, ThreadState
from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.registrations import InstanceTag, PoolMember, RecoveriesOff
from services.model.rejoin_state import errant_or_extra
from services.node.interface import Node
from services.planning.plan import Ranked
from services.views.headline import ClusterHealth, headline_of
from services.views.nodes import shown_names
from services.views.overview import ClusterLine, Overview
from services.views.servers import lag_of, link_of, queued_transactions
from services.views.succession import Succession
from services.views.words import clock

__all__ = [
    "Registered",
    "cluster_state_to_wire",
    "server_states_to_wire",
    "standing_to_wire",
    "succession_to_wire",
]

_THREADS = {
    ThreadState.NO_THREAD: "none",
    ThreadState.STOPPED: "stopped",
    ThreadState.RUNNING: "running",
    ThreadState.OTHER: "connecting",
}


def standing_to_wire(node: Node, overview: Overview) -> Standing:
    status, acting = node.status(), node.acting()
    me, acting_name = shown_names(status, acting)
    states = [
        ClusterHealth(line.cluster.name, line.cluster.alias, line.state.health) for line in overview.lines
    ]
    headline = headline_of(states)
    off = next((one for one in overview.holding.off if not one.cluster_id), None)
    return {
        "Time": utc_now(),
        "Node": me,
        "ActingNode": acting_name,
        "Term": acting.term,
        "IsHealthy": status.healthy,
        "Error": status.error,
        "Warnings": list(status.warnings),
        "RecoveriesEnabled": node.global_recoveries_enabled,
        "RecoveriesOff": off_in_words(off),
        "CountUnacknowledged": len(overview.unacknowledged),
        "Tone": cast(Tone, headline.tone),
        "Headline": headline.text,
        "HeadlineClusters": list(headline.clusters),
        "Detail": headline.detail,
        "Title": headline.title,
    }


def off_in_words(off: RecoveriesOff | None) -> str:
    if off is None:
        return ""
    since = f" since {clock(off.begins_at, utc_now())}" if off.begins_at else ""
    return f"switched off{since}{off.details}"


def succession_to_wire(found: Succession) -> Successor:
    wire = {
        "Outcome": found.outcome,
        "InstanceKey": key_to_wire(found.key),
        "Name": found.name,
        "Seconds": found.seconds,
        "Loss": found.loss,
        "Reason": found.reason,
    }
    return cast(Successor, wire)


def cluster_state_to_wire(line: ClusterLine) -> ClusterState:
    cluster, state, protection = line.cluster, line.state, line.protection
    master = line.master
    wire = {
        "ClusterName": cluster.name,
        "ClusterAlias": cluster.alias,
        "ClusterId": cluster.id,
        "State": state.health.word,
        "Tone": state.health.tone,
        "Rank": state.health.rank,
        "Sentence": state.sentence,
        "MasterKey": key_to_wire(cluster.master_key),
        "MasterName": line.about.name(cluster.master_key),
        "IsMasterReachable": master is not None and master.last_check_outcome.is_answer,
        "CountInstances": len(line.servers),
        "CountFindings": sum(one.tone in ("warn", "down") for one in line.statuses.values()),
        "LagSeconds": line.lag_seconds,
        "LagTrend": line.lag_trend,
        "Protection": {
            "Kind": protection.kind,
            "Word": protection.word,
            "Detail": protection.detail,
            "Sentence": protection.sentence,
        },
        "Successor": succession_to_wire(line.succession),
        "CandidateKey": key_to_wire(line.outlook.successor),
        "CandidateName": line.about.name(line.outlook.successor),
        "IsBlocked": any(why.kind == "blocked" for why in line.outlook.prevented_by),
        "HeldBackBy": next((why.text for why in line.outlook.prevented_by), ""),
        "RecoveriesOff": off_in_words(line.recoveries_off),
        "RecoveryUID": state.recovery_uid,
        "Flavor": master.flavor if master is not None else "",
        "Versions": sorted({one.version for one in line.servers if one.seen_at}),
    }
    return cast(ClusterState, wire)


@dataclass(frozen=True, slots=True)
class Registered:
    """What people registered about servers, as the page lists it."""

    tags: Mapping[InstanceKey, Sequence[str]]
    pools: Mapping[InstanceKey, Sequence[str]]

    @classmethod
    def of(cls, tags: Iterable[InstanceTag], pools: Iterable[PoolMember]) -> Registered:
        found_tags, found_pools = (
            defaultdict[InstanceKey, list[str]](list),
            defaultdict[InstanceKey, list[str]](list),
        )
        for tag in tags:
            found_tags[tag.key].append(f"{tag.name}={tag.value}" if tag.value else tag.name)
        for member in pools:
            found_pools[member.key].append(member.pool)
        return cls(found_tags, found_pools)


def server_states_to_wire(line: ClusterLine, node: Node, registered: Registered) -> list[ServerState]:
    counts: defaultdict[InstanceKey, int] = defaultdict(int)
    for one in line.servers:
        counts[one.master_key] += 1
    places = _places(line)
    return [
        _server(one, line, node, registered, (counts[one.key], places.get(one.key, "")))
        for one in line.servers
    ]


def _places(line: ClusterLine) -> dict[InstanceKey, str]:
    """Of each replica of the master: its place in the line, or why it would not be promoted."""
    rehearsal = line.outlook.supposed.rehearsal
    ranking: Sequence[Ranked] = rehearsal.decided.ranking if rehearsal is not None else ()
    places, place = {line.cluster.master_key: "The one that died"}, 0
    for one in ranking:
        if one.promotable:
            place += 1
            places[one.key] = f"No. {place} in line" if place > 1 else "The next master"
        else:
            places[one.key] = f"Not promoted: {one.reasons[0]}" if one.reasons else "Not promoted"
    return places


def _server(
    one: Instance, line: ClusterLine, node: Node, registered: Registered, more: tuple[int, str]
) -> ServerState:
    status, about = line.statuses[one.key], line.about
    count_replicas, place = more
    is_known = one.last_check_outcome is CheckOutcome.OK
    errors = (one.last_sql_error, one.last_io_error, "" if is_known else one.last_check_error)
    is_master, errant = one.key == line.cluster.master_key, errant_or_extra(one, line.master)
    wire: dict[str, Any] = {
        "InstanceKey": key_to_wire(one.key),
        "Name": about.name(one.key),
        "Role": _role(one, line, count_replicas),
        "SourceKey": key_to_wire(one.master_key if one.master_key.names_a_server else NO_KEY),
        "Depth": one.replication_depth,
        "CountReplicas": count_replicas,
        "Tone": status.tone,
        "Brief": status.brief,
        "Sentence": status.sentence,
        "IsReachable": one.last_check_outcome.is_answer,
        "Link": link_of(one, one, about),
        "Receiver": _THREADS[one.receiver_state] if is_known else "unknown",
        "Applier": _THREADS[one.applier_state] if is_known else "unknown",
        "LagSeconds": lag_of(one) if is_known else None,
        "LagTrend": node.past.trend((one.key,), line.made_at),
        "DelaySeconds": one.sql_delay_seconds,
        "QueuedTransactions": queued_transactions(one) if is_known else None,
        "Error": next(filter(None, errors), ""),
        "IsReadOnly": one.read_only,
        "Version": one.version,
        "Flavor": one.flavor,
        "DataCenter": one.data_center,
        "Region": one.region,
        "Environment": one.physical_environment,
        "HasBinlog": one.log_bin_enabled,
        "BinlogFormat": one.binlog_format,
        "IsSemiSync": one.semi_sync_master_status if is_master else one.semi_sync_replica_status,
        "GtidMode": one.gtid_mode or ("ON" if one.using_mariadb_gtid or one.gtid_binlog_state else ""),
        "ErrantGtidSet": errant,
        "CountErrant": _count(errant, mariadb=one.is_mariadb),
        "PromotionRule": one.promotion_rule,
        "IfMasterDied": place or "Not in line: it does not replicate from the master",
        "Downtime": None,
        "Maintenance": one.maintenance,
        "Tags": registered.tags.get(one.key, []),
        "Pools": registered.pools.get(one.key, []),
        "Channels": [_channel(one, each, line) for each in one.source_channels]
        if one.has_several_sources
        else [],
        "Group": None,
        "Moving": {
            "ExecutedGtidSet": one.executed,
            "BinlogCoordinates": str(one.self_coordinates) if one.log_bin_enabled else "",
            "UptimeSeconds": one.uptime_seconds,
            "LastSeen": one.last_seen_timestamp,
        },
    }
    if one.is_downtimed:
        wire["Downtime"] = {
            "Owner": one.downtime_owner,
            "Reason": one.downtime_reason,
            "EndsAt": one.downtime_end_timestamp,
        }
    if one.replication_group_name:
        wire["Group"] = {
            "Name": one.replication_group_name,
            "Role": one.replication_group_member_role,
            "State": one.replication_group_member_state,
            "IsSinglePrimary": one.replication_group_is_single_primary,
        }
    return cast(ServerState, wire)


def _role(one: Instance, line: ClusterLine, count_replicas: int) -> str:
    roles = (
        (one.key in line.old_masters, "old master"),
        (one.is_group_member, "group member"),
        (one.is_co_master, "co-master"),
        (one.key == line.cluster.master_key, "master"),
        (count_replicas > 0, "intermediate master"),
    )
    return next((role for holds, role in roles if holds), "replica")


def _channel(server: Instance, channel: Channel, line: ClusterLine) -> ChannelState:
    wire = {
        "Name": channel.name,
        "SourceKey": key_to_wire(channel.master_key),
        "Link": link_of(server, channel, line.about),
        "Receiver": _THREADS[channel.receiver_state],
        "Applier": _THREADS[channel.applier_state],
        "LagSeconds": channel.seconds_behind_master,
        "Error": channel.last_sql_error or channel.last_io_error,
    }
    return cast(ChannelState, wire)


def _count(gtids: str, *, mariadb: bool) -> int:
    try:
        return parse_gtids(gtids, mariadb=mariadb).count if gtids else 0
    except GtidSyntaxError:
        return 0
