"""Plans a takeover in a single-primary replication group, which the group itself carries out."""

from __future__ import annotations

from collections.abc import Sequence

from services.cluster_record.write_gate import group_switch_gate
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.versions import Version
from services.planning.eligibility import (
    PromotionPolicy,
    promotion_bans,
    promotion_rule_rank,
    why_too_far_behind,
)
from services.planning.fitness import drawbacks, why_closed, why_unrouted
from services.planning.plan import Plan, Refusal, in_sequence
from services.planning.writable_steps import group_primary_step

_CURRENT_SECONDS = 1
_PATCH_COUNTS_SINCE = (8, 0, 17)
"""A group with an older member compares only the major versions."""


def plan_group_takeover(
    primary: Instance,
    cluster: Sequence[Instance],
    policy: PromotionPolicy,
    designated: InstanceKey,
    *,
    may_choose: bool,
    is_forced: bool = False,
) -> Plan | Refusal:
    if primary.is_replica or not all(channel.is_stopped for channel in primary.external_channels):
        return Refusal.because(
            f"{primary.key} also replicates from outside its group: stop that channel, switch the primary, "
            "and start the channel there"
        )
    if primary.unsettled_group_members:
        states = " and ".join(f"{key} is {state}" for key, state in primary.unsettled_group_members)
        return Refusal.because(
            f"the group of {primary.key} cannot change its primary while {states}: wait until every member "
            "is ONLINE or has left"
        )
    members = [
        server
        for server in cluster
        if server.key != primary.key
        and (server.key == designated or (designated == NO_KEY and server.is_group_member))
    ]
    if not members:
        return Refusal.because(f"name another member of the group of {primary.key} with -d")
    if len(members) > 1 and not may_choose and primary.replication_group_is_single_primary:
        names = ", ".join(str(member.key) for member in members)
        return Refusal.because(f"target instance not indicated: name the member to promote ({names})")
    members.sort(key=lambda peer: _rank(peer, primary))
    group = [primary, *(peer for peer in cluster if peer.key in primary.replication_group_members)]
    reasons = []
    for member in members:
        gate = group_switch_gate(member, primary)
        bans = [
            gate.refusal,
            _why_too_new(member, group),
            *promotion_bans(primary, member, policy, ""),
            why_closed(member),
            "" if is_forced else why_unrouted(member),
            why_too_far_behind(member, policy),
            "is downtimed" if member.is_downtimed else "",
        ]
        if not any(bans):
            step = group_primary_step(
                gate, f"make it the group's primary in place of {primary.key}", primary.key
            )
            warning = "; ".join(f"{member.key} {text}" for text in drawbacks(member, primary))
            return Plan(
                name="", subject=primary.key, successor=member.key, steps=in_sequence([step]), warning=warning
            )
        reasons.append(f"{member.key} cannot take over: {', '.join(filter(None, bans))}")
    return Refusal.because("; ".join(reasons))


def _why_too_new(member: Instance, group: Sequence[Instance]) -> str:
    """Return why the group would refuse the member as its primary, which must have the lowest version."""
    versions = [(Version.parse(peer.version).numbers[:3], peer) for peer in group]
    lowest, oldest = min(
        (entry for entry in versions if entry[0]), key=lambda entry: entry[0], default=((), member)
    )
    compared = 3 if lowest >= _PATCH_COUNTS_SINCE else 1
    if member.is_galera_node or Version.parse(member.version).numbers[:compared] <= lowest[:compared]:
        return ""
    return (
        f"its version {member.version} is higher than {oldest.version} on {oldest.key}; upgrade that member "
        "first, and if it is the primary, the group elects another when it shuts down"
    )


def _rank(member: Instance, primary: Instance) -> tuple[bool, int, bool, int, InstanceKey]:
    """Rank a current member first, because a new primary takes no writes until it has applied its backlog."""
    lag = member.replication_lag_seconds or 0
    return (
        lag > _CURRENT_SECONDS,
        promotion_rule_rank(member),
        member.data_center != primary.data_center,
        lag,
        member.key,
    )
