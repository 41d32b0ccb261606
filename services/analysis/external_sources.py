"""Findings about a master that replicates from a source outside its cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from services.analysis.facts import Facts
from services.analysis.policy import AnalysisPolicy
from services.model.advice import NO_ADVICE, Advice, Command, merged
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.records.cluster_record import ClusterKind
from services.model.tags import MISSING_CHANNEL
from services.model.topology.ancestry import was_never_polled
from services.model.topology.tree import Topology
from services.planning.external_sources import source_names, why_filters_would_return, why_not_movable


def filter_advice(server: Instance) -> str:
    pattern = f"^{re.escape(server.source_host or server.master_key.hostname)}:{server.master_key.port}$"
    return (
        f'if {server.master_key} is outside the cluster, set "ExternalSourceFilters": [{json.dumps(pattern)}]'
    )


def undeclared_source_warning(facts: Facts, topology: Topology) -> Advice:
    """Warn about a server that looks like a master, but replicates from a source that cannot be monitored."""
    server = facts.instance
    if (
        not facts.is_valid
        or not (facts.replicas or server.replicas)
        or server.receiver_state is not ThreadState.RUNNING
    ):
        return NO_ADVICE
    source = topology.instances.get(server.master_key)
    if source is not None and (
        not was_never_polled(source)
        or (server.read_only and source.last_check_outcome is CheckOutcome.UNKNOWN)
    ):
        return NO_ADVICE
    return Advice(
        f"{server.key} replicates from {server.master_key}, which is not monitored, so no replica "
        "would be promoted if it died",
        filter_advice(server),
    )


def missing_channel_warning(server: Instance, master: Instance) -> Advice:
    """Warn about channels that a server's promotion could not create, until the current master has them."""
    if not server.missing_sources:
        return NO_ADVICE
    present = {str(channel.source) for channel in master.external_channels}
    if not (missing := [name for name in server.missing_sources.split(",") if name not in present]):
        return NO_ADVICE
    return Advice(
        f"{master.key} does not replicate from the external source {', '.join(missing)}, because the "
        f"channel could not be created when {server.key} was promoted",
        "once no backup runs there, follow the error of that promotion in `orchestray explain`; afterwards, "
        "or if the channel is no longer needed, run ",
        Command("untag", server.key, f"--tag {MISSING_CHANNEL}"),
    )


def external_channel_warning(facts: Facts, policy: AnalysisPolicy) -> Advice:
    master = facts.instance
    # A secondary keeps the primary's channel stopped, to take it over. The group moves it, not orchestray.
    if not facts.is_valid or (master.is_group_member and master.read_only):
        return NO_ADVICE
    if master.is_standby and not master.external_channels:
        return Advice(
            f"the standby master {master.key} has lost its channel to "
            f"{source_names(master.cluster_record.external_channels)}",
            "set it up again, or make the cluster writable with ",
            Command("promote-standby", master.key),
        )
    unmovable = NO_ADVICE if master.is_group_member else why_not_movable(master)
    lasting = why_filters_would_return(master, facts.replicas)
    return merged((*_channel_problems(facts, policy), unmovable, lasting))


def _channel_problems(facts: Facts, policy: AnalysisPolicy) -> Iterator[Advice]:
    master = facts.instance
    record, key = master.cluster_record, master.key
    if record.external_channels and record.kind is ClusterKind.STANDBY and not master.read_only:
        yield (
            Advice(
                f"the standby master {key} has restarted writable",
                "run ",
                Command("set-read-only", key),
                ", and put read_only = ON in its option file",
            )
        )
    elif master.is_standby and record.members and record.kind is not ClusterKind.STANDBY:
        yield (
            Advice(
                f"{key} is read-only, so it now counts as a standby",
                "to accept writes and keep its external channel, run ",
                Command("set-writeable", key),
            )
        )
    for channel in master.external_channels:
        if channel.error or not channel.receives or not channel.applies:
            why = channel.error or "the channel is stopped"
            fix = "" if channel.error else "start it, or remove it if it is no longer needed"
            yield Advice(
                f"{master.key} does not replicate from its external source {channel.source}: {why}", fix
            )
        is_shared = all(
            replica.replication_user == channel.user and replica.replication_credentials_available
            for replica in facts.replicas
            if replica.is_last_check_valid
        )
        if not is_shared and policy.configured_user(channel.source) != channel.user:
            yield (
                Advice(
                    f"after a failover, the successor of {master.key} could not log in to {channel.source}",
                    f"add the account {channel.user} for that host to MySQLTopologyCredentialsByHost",
                )
            )
