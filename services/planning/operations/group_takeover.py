"""Plans a takeover in a single-primary replication group, which the group itself carries out."""

from __future__ import annotations

from collections.abc import Sequence

from services.cluster_record.write_gate import group_switch_gate
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.eligibility import (
    PromotionPolicy,
    promotion_bans,
    promotion_rule_rank,
    why_too_far_behind,
)
from services.planning.fitness import drawbacks, why_closed
from services.planning.plan import Plan, Refusal, in_sequence
from services.planning.writable_steps import group_primary_step

__all__ = ["plan_group_takeover"]

_CURRENT_SECONDS = 1


def plan_group_takeover(
    primary: Instance,
    cluster: Sequence[Instance],
    policy: PromotionPolicy,
    designated: InstanceKey,
    *,
    may_choose: bool,
) -> Plan | Refusal:
    if primary.is_replica or not all(channel.is_stopped for channel in primary.external_channels):
        return Refusal.because(
            f"{primary.key} also replicates from outside its group: stop that channel, switch the primary, "
            "and start the channel there"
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
    reasons = []
    for member in members:
        gate = group_switch_gate(member, primary)
        bans = [
            gate.refusal,
            *promotion_bans(primary, member, policy, ""),
            why_closed(member),
            why_too_far_behind(member, policy),
            "is downtimed" * member.is_downtimed,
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
