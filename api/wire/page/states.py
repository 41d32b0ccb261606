"""Serializes the states of clusters and servers for the web page."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

from api.wire.codecs import key_to_wire
from api.wire.page.clusters import ClusterState, Standing, Successor, Tone
from api.wire.page.trees import ChannelState, ServerState
from services.analysis.finding import Finding
from services.host.times import utc_now
from services.model.advice import commands_of
from services.model.advice_kinds import AdviceKind
from services.model.channel import Channel, ThreadState
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.node_fault import Impairment
from services.model.records.registrations import RecoveriesDisabled
from services.model.rejoin_state import errant_or_extra_gtids
from services.node.interface import Node
from services.planning.plan import RankingEntry
from services.store.store import Store
from services.views.headline import ClusterHealth, Headline, build_headline
from services.views.nodes import describe_lost_members, node_display_names
from services.views.outcomes import is_planned
from services.views.overview import ClusterLine, Overview
from services.views.servers import count_transactions, link_state, queued_transactions
from services.views.succession import FailoverPrediction
from services.views.words import format_time_of_day

_FINDINGS_MAX = 100
_THREADS = {
    ThreadState.NO_THREAD: "none",
    ThreadState.STOPPED: "stopped",
    ThreadState.RUNNING: "running",
    ThreadState.OTHER: "connecting",
}


def standing_to_wire(node: Node, overview: Overview) -> Standing:
    status, acting = node.status(), node.acting()
    me, acting_name = node_display_names(status, acting)
    states = [
        ClusterHealth(line.cluster.name, line.cluster.alias, line.state.health, line.state.tone)
        for line in overview.lines
    ]
    headline = build_headline(states)
    if overview.holding.faults and headline.tone != "down":
        headline = Headline("down", "A failover would fail.", (), headline.detail, "(!) No failover")
    off = next((switch for switch in overview.holding.off if not switch.cluster_id), None)
    return {
        "Time": utc_now(),
        "Node": me,
        "ActingNode": acting_name,
        "Term": acting.term,
        "IsHealthy": status.healthy,
        "Error": status.error,
        "Faults": list(status.faults),
        "Warnings": list(status.warnings),
        "Impairments": [text for text in status.warnings if isinstance(text, Impairment)],
        "LostMembers": describe_lost_members(node),
        "RecoveriesEnabled": node.global_recoveries_enabled,
        "RecoveriesOff": describe_recoveries_off(off),
        "CountUnacknowledged": len(overview.unacknowledged),
        "RunningOperations": [
            run.uid for run in overview.holding.recoveries if run.is_running and is_planned(run)
        ],
        "Tone": cast(Tone, headline.tone),
        "Headline": headline.text,
        "HeadlineClusters": list(headline.clusters),
        "Detail": headline.detail,
        "Title": headline.title,
    }


def describe_recoveries_off(off: RecoveriesDisabled | None) -> str:
    return "" if off is None else f"switched off{_recoveries_off_detail(off)}"


def _recoveries_off_detail(off: RecoveriesDisabled | None) -> str:
    if off is None:
        return ""
    since = f" since {format_time_of_day(off.begins_at, utc_now())}" if off.begins_at else ""
    return f"{since}{off.details}"


def succession_to_wire(succession: FailoverPrediction) -> Successor:
    wire = {
        "Outcome": succession.outcome,
        "InstanceKey": key_to_wire(succession.key),
        "Name": succession.name,
        "Seconds": succession.seconds,
        "Loss": succession.loss,
        "Reason": succession.reason,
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
        "Severity": str(line.verdict.severity),
        "Tone": state.tone,
        "Rank": state.rank,
        "Sentence": state.sentence,
        "MasterKey": key_to_wire(cluster.master_key),
        "MasterName": line.about.name(cluster.master_key),
        "IsMasterReachable": master is not None and master.last_check_outcome.has_replied,
        "CountInstances": len(line.servers),
        "CountFindings": len(line.verdict.troubles),
        "Findings": list(map(_finding_to_wire, line.verdict.findings[:_FINDINGS_MAX])),
        "Running": [
            {
                "UID": run.uid,
                "Name": run.type if is_planned(run) else f"recovery from {run.analysis_entry.analysis}",
                "InstanceKey": key_to_wire(run.analysis_entry.analyzed_instance_key),
                "StartedAt": run.recovery_start_timestamp,
            }
            for run in line.running
        ],
        "LagSeconds": line.lag_seconds,
        "IsLagging": bool(line.lagging),
        "LagTrend": line.lag_trend,
        "Protection": {
            "Kind": protection.kind,
            "Word": protection.word,
            "Detail": protection.detail,
            "Sentence": protection.sentence,
        },
        "Successor": succession_to_wire(line.succession),
        "Untested": list(line.untested),
        "HasNodeFault": line.outlook.node_fault is not None,
        "CandidateKey": key_to_wire(line.outlook.successor),
        "CandidateName": line.about.name(line.outlook.successor),
        "IsBlocked": any(why.kind is AdviceKind.BLOCKED for why in line.outlook.prevented_by),
        "HeldBackBy": next((why.cause for why in line.outlook.prevented_by), ""),
        "RecoveriesOff": describe_recoveries_off(line.recoveries_off),
        "RecoveriesOffDetail": _recoveries_off_detail(line.recoveries_off).lstrip(),
        "RecoveryUID": state.recovery_uid,
        "Flavor": master.flavor if master is not None else "",
        "Versions": sorted({server.version for server in line.servers if server.seen_at}),
    }
    return cast(ClusterState, wire)


def _finding_to_wire(finding: Finding) -> dict[str, Any]:
    return {
        "Code": finding.code.value,
        "Severity": str(finding.severity),
        "InstanceKey": key_to_wire(finding.server),
        "Meaning": finding.meaning,
        "Reason": finding.reason,
        "Detail": finding.detail,
        "Remedy": finding.remedy,
        "Commands": [command.line for command in commands_of(finding.remedy)],
    }


@dataclass(frozen=True, slots=True)
class Registered:
    """The tags and pools registered for each server, formatted for the web page."""

    tags: Mapping[InstanceKey, Sequence[str]]
    pools: Mapping[InstanceKey, Sequence[str]]

    @classmethod
    async def read(cls, store: Store) -> Registered:
        tags: defaultdict[InstanceKey, list[str]] = defaultdict(list)
        pools: defaultdict[InstanceKey, list[str]] = defaultdict(list)
        for tag in await store.tags.tags():
            tags[tag.key].append(f"{tag.name}={tag.value}" if tag.value else tag.name)
        for member in await store.pools.members(utc_now()):
            pools[member.key].append(member.pool)
        return cls(tags, pools)


def server_states_to_wire(line: ClusterLine, node: Node, registered: Registered) -> list[ServerState]:
    counts = Counter(server.master_key for server in line.servers)
    places = _promotion_positions(line)
    return [
        _server_to_wire(
            server,
            line,
            node,
            registered,
            count_replicas=counts[server.key],
            place=places.get(server.key, ""),
        )
        for server in line.servers
    ]


def _promotion_positions(line: ClusterLine) -> dict[InstanceKey, str]:
    """Describe each replica's position in the promotion order, or why it would not be promoted."""
    rehearsal = line.outlook.supposed.rehearsal
    ranking: Sequence[RankingEntry] = rehearsal.decided.ranking if rehearsal is not None else ()
    places, place = {line.cluster.master_key: "The failed master"}, 0
    for ranked in ranking:
        if ranked.promotable:
            place += 1
            places[ranked.key] = f"No. {place} in line" if place > 1 else "The next master"
        else:
            places[ranked.key] = f"Not promoted: {ranked.reasons[0]}" if ranked.reasons else "Not promoted"
    return places


def _server_to_wire(
    server: Instance,
    line: ClusterLine,
    node: Node,
    registered: Registered,
    *,
    count_replicas: int,
    place: str,
) -> ServerState:
    status, about = line.statuses[server.key], line.about
    is_known = server.last_check_outcome is CheckOutcome.OK
    errors = (server.last_sql_error, server.last_io_error, "" if is_known else server.last_check_error)
    is_master, errant = server.key == line.cluster.master_key, errant_or_extra_gtids(server, line.master)
    wire: dict[str, Any] = {
        "InstanceKey": key_to_wire(server.key),
        "Name": about.name(server.key),
        "Role": _role(server, line, count_replicas),
        "SourceKey": key_to_wire(server.master_key if server.master_key.is_server_address else NO_KEY),
        "Depth": server.replication_depth,
        "CountReplicas": count_replicas,
        "Tone": status.tone,
        "Brief": status.brief,
        "Sentence": status.sentence,
        "IsReachable": server.last_check_outcome.has_replied,
        "Link": link_state(server, server, about),
        "Receiver": _THREADS[server.receiver_state] if is_known else "unknown",
        "Applier": _THREADS[server.applier_state] if is_known else "unknown",
        "LagSeconds": server.effective_lag if is_known else None,
        "IsLagging": server.key in line.lagging,
        "LagTrend": node.past.trend((server.key,), line.made_at),
        "DelaySeconds": server.sql_delay_seconds,
        "QueuedTransactions": queued_transactions(server) if is_known else None,
        "Error": next(filter(None, errors), ""),
        "IsReadOnly": server.read_only,
        "Version": server.version,
        "Flavor": server.flavor,
        "DataCenter": server.data_center,
        "Region": server.region,
        "Environment": server.physical_environment,
        "HasBinlog": server.log_bin_enabled,
        "BinlogFormat": server.binlog_format,
        "IsSemiSync": server.semi_sync_master_status if is_master else server.semi_sync_replica_status,
        "GtidMode": server.gtid_mode
        or ("ON" if server.using_mariadb_gtid or server.gtid_binlog_state else ""),
        "ErrantGtidSet": errant,
        "CountErrant": count_transactions(errant, mariadb=server.is_mariadb),
        "PromotionRule": server.promotion_rule,
        "IfMasterDied": place or "Not in line: it does not replicate from the master",
        "Downtime": None,
        "Maintenance": server.maintenance,
        "Tags": registered.tags.get(server.key, []),
        "Pools": registered.pools.get(server.key, []),
        "ExternalSources": [key_to_wire(channel.source) for channel in server.external_channels],
        "Channels": [_channel_to_wire(server, channel, line) for channel in server.source_channels]
        if server.has_several_sources
        else [],
        "Group": None,
        "Moving": {
            "ExecutedGtidSet": server.executed,
            "BinlogCoordinates": str(server.self_coordinates) if server.log_bin_enabled else "",
            "UptimeSeconds": server.uptime_seconds,
            "LastSeen": server.last_seen_timestamp,
        },
    }
    if server.is_downtimed:
        wire["Downtime"] = {
            "Owner": server.downtime_owner,
            "Reason": server.downtime_reason,
            "EndsAt": server.downtime_end_timestamp,
        }
    if server.replication_group_name:
        wire["Group"] = {
            "Name": server.replication_group_name,
            "Role": server.replication_group_member_role,
            "State": server.replication_group_member_state,
            "IsSinglePrimary": server.replication_group_is_single_primary,
        }
    return cast(ServerState, wire)


def _role(server: Instance, line: ClusterLine, count_replicas: int) -> str:
    roles = (
        (server.key in line.old_masters, "old master"),
        (server.is_group_member or server.follows_group_primary, "group member"),
        (server.is_co_master, "co-master"),
        (server.key == line.cluster.master_key, "master"),
        (count_replicas > 0, "intermediate master"),
    )
    return next((role for holds, role in roles if holds), "replica")


def _channel_to_wire(server: Instance, channel: Channel, line: ClusterLine) -> ChannelState:
    wire = {
        "Name": channel.name,
        "SourceKey": key_to_wire(channel.master_key),
        "Link": link_state(server, channel, line.about),
        "Receiver": _THREADS[channel.receiver_state],
        "Applier": _THREADS[channel.applier_state],
        "LagSeconds": channel.seconds_behind_master,
        "Error": channel.last_sql_error or channel.last_io_error,
    }
    return cast(ChannelState, wire)
