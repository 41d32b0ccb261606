"""What would happen if the master died now, in the few words of the overview; and what protects writes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.lossless import lossless_settings
from services.model.topology.tree import Cluster, Topology
from services.planning.plan import FailoverPlan, Refusal
from services.recovery.failover.outlook import Outlook
from services.views.expected_times import until_open_ms
from services.views.refusals import in_short, refusal_in_words
from services.views.words import Names, clock, many, span

__all__ = ["Protection", "Succession", "protection_of", "succession_of"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Succession:
    """``outcome``: ``safe``, ``loss`` (writes may be lost) or ``none`` (nobody takes over)."""

    outcome: str
    key: InstanceKey = NO_KEY
    name: str = "None"
    seconds: float | None = None
    loss: str = ""
    reason: str = ""
    is_able: bool = True
    """False: no server could take over, whatever the settings."""


@dataclass(frozen=True, slots=True)
class Protection:
    kind: str
    word: str
    detail: str
    sentence: str


_PREVENTED = {
    "disabled": "automatic recovery is switched off",
    "filter": "automatic recovery is not configured for it",
    "observe": "ObserveOnly is set",
    "downtime": "it is in downtime",
    "no-acting-node": "orchestray has no leader",
}
"""By the kind of `NoRecoveryReason`; the rehearsal has the whole reason, and the mend."""
_GROUP_SECONDS = 5.0
"""A group expels a member that is silent for so long."""
_AT_LEAST = 1


def succession_of(outlook: Outlook, topology: Topology, name: Names, now: str) -> Succession:
    supposed = outlook.supposed
    master, rehearsal = supposed.master, supposed.rehearsal
    if master is not None and master.is_group_member:
        return _of_group(master, supposed.cluster, topology, name)
    if rehearsal is None:
        reason = "it has no replica" if master is not None else "the master is not known"
        return Succession(outcome="none", reason=reason, is_able=False)
    if isinstance(rehearsal.decided, Refusal):
        return Succession(
            outcome="none",
            reason=refusal_in_words(rehearsal.decided.cause, rehearsal.decided.ranking, name),
            is_able=False,
        )
    blocked = next((one for one in outlook.hindrances if one.why.kind == "blocked" and one.until), None)
    if blocked is not None:
        until = clock(blocked.until, now)
        reason = "the last failover has not been acknowledged"
        return Succession(outcome="none", name=f"None until {until}", reason=reason)
    if outlook.prevented_by:
        why = outlook.prevented_by[0]
        return Succession(outcome="none", reason=_PREVENTED.get(why.kind, in_short(str(why), name)))
    assert isinstance(rehearsal.decided, FailoverPlan)
    loss = rehearsal.loss
    is_safe = not loss.unprotected and not loss.at_least
    if is_safe:
        text = "nothing lost"
    elif loss.at_least >= _AT_LEAST:
        text = f"{many(loss.at_least, 'transaction')} lost, or more"
    elif master is not None and master.semi_sync_master_enabled:
        text = "writes may be lost"
    else:
        text = "last writes lost"
    key = rehearsal.decided.successor
    return Succession(
        outcome="safe" if is_safe else "loss",
        key=key,
        name=name(key),
        seconds=until_open_ms(rehearsal.steps, topology.instances) / 1000,
        loss=text,
    )


def _of_group(master: Instance, cluster: Cluster, topology: Topology, name: Names) -> Succession:
    """The group chooses by itself, while more than half of its members are left."""
    members = [
        one
        for one in topology.instances_of(cluster)
        if one.replication_group_name == master.replication_group_name
    ]
    online = [one for one in members if one.replication_group_member_state == "ONLINE" and one is not master]
    left = [one for one in online if one.is_last_check_valid]
    if len(left) * 2 <= len(members):
        return Succession(outcome="none", reason="the group would have no majority", is_able=False)
    chosen = name(left[0].key) if len(left) == 1 else "The group chooses"
    return Succession(outcome="safe", name=chosen, seconds=_GROUP_SECONDS, loss="nothing lost")


def protection_of(master: Instance | None, replicas: Sequence[Instance]) -> Protection:
    """What keeps a write that a client was told is committed, if the master dies."""
    if master is None or not master.seen_at:
        return Protection("unknown", "Not known", "", "The master has not been read yet.")
    if master.is_group_member:
        sentence = "A commit is confirmed only after a majority of the group has received it."
        return Protection("group", "Group", "majority", sentence)
    if not replicas:
        return Protection("async", "None", "", "No other server has its data.")
    acks = master.awaited_acknowledgements or 1
    if not lossless_settings(master):
        sentence = (
            f"A commit is confirmed only after {many(acks, 'replica')} {'has' if acks == 1 else 'have'} it."
        )
        return Protection("lossless", "Lossless", many(acks, "ack"), sentence)
    if master.semi_sync_master_enabled:
        why = lossless_settings(master)
        limit = master.semi_sync_master_timeout_ms / 1000
        detail = f"for {span(limit)}" if limit < 86_400 else "not lossless"
        return Protection("semi-sync", "Semi-sync", detail, f"Commits can be lost: {why}.")
    return Protection("async", "Async", "", "A commit is confirmed before any replica has it.")
