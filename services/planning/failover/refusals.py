"""Explains why a promotion is unsafe, and how to proceed (failover rules 1, 3, 6 and 10)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from services.cluster_record.lost_data import has_restarted_without_lossless, parse_gtids_for
from services.cluster_record.required_gtids import logged_on, required_gtids
from services.model.advice import Command, Prose
from services.model.durability_policy import is_unprotected
from services.model.gtid_text import format_gtids
from services.model.holdings import relay_log_caution
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.log_prefix import LogPrefix
from services.model.lossless import why_not_lossless
from services.model.plurals import name_list
from services.model.records.cluster_record import WriteState
from services.model.records.departure import DepartureCause
from services.model.rejoin_state import has_unreadable_relay_log
from services.model.topology.merging import has_lossless_settings
from services.model.transactions import TransactionSet
from services.planning.candidates import Candidate, assess
from services.planning.eligibility import PromotionPolicy
from services.planning.failover.surplus import why_cannot_supply
from services.planning.frozen_cluster import FrozenCluster, acknowledges, was_never_seen
from services.planning.plan import Cause, Refusal, RefusalCode
from services.planning.ranking import PromotionOption, rank
from services.planning.semi_sync.commit_holders import (
    clients_of,
    confirmed_alone,
    has_reached_position,
    with_latest_departures,
)
from services.planning.semi_sync.shutdowns import may_have_confirmed_at_shutdown


def check_cluster_preconditions(frozen: FrozenCluster) -> Refusal | None:
    known = [server for server in (frozen.failed, *frozen.reachable) if server.version != "Unknown"]
    if len({server.is_mariadb for server in known}) > 1:
        reason = "the cluster mixes MySQL and MariaDB servers, whose transactions cannot be compared"
        return Refusal(cause=Cause(RefusalCode.NOT_COMPARABLE, reason))
    for replica in frozen.reachable:
        if replica.master_key != frozen.failed.key:
            now = f"replicates from {replica.master_key}" if replica.is_replica else "is no longer a replica"
            reason = f"{replica.key} {now}: the cluster has changed in the meantime; poll it again"
            return Refusal(cause=Cause(RefusalCode.TOPOLOGY_CHANGED, reason))
    mariadb = [replica for replica in frozen.reachable if replica.is_mariadb]
    if mariadb and not any(replica.using_mariadb_gtid for replica in mariadb):
        reason = "no replica uses MariaDB's GTID: set MASTER_USE_GTID=slave_pos on the replicas"
        return Refusal(cause=Cause(RefusalCode.NOT_COMPARABLE, reason))
    return None


def check_required_gtids(frozen: FrozenCluster, option: PromotionOption) -> Cause | None:
    """Refuse if the candidate cannot get a transaction that may have been acknowledged."""
    missing = missing_required_gtids(frozen, option)
    if not missing:
        return None
    when = " before lossless semi-sync ended" if why_not_lossless(frozen.failed) else ""
    verb = "can supply" if missing & option.abandoned else "still has"
    text = (
        f"no reachable replica {verb} {format_gtids(missing)}, which may have been acknowledged{when} "
        f"on {frozen.failed.key}"
    )
    return Cause(RefusalCode.ACKNOWLEDGED_WRITES_MISSING, text)


def missing_required_gtids(frozen: FrozenCluster, option: PromotionOption) -> TransactionSet:
    failed = frozen.failed
    required = required_gtids(failed.cluster_record, failed, (*frozen.seen, *frozen.strays))
    if has_restarted_without_lossless(failed) and _may_have_lost_acks(frozen, option):
        required |= logged_on(failed)
    return required - (option.has if type(required) is type(option.has) else required)


def _may_have_lost_acks(frozen: FrozenCluster, option: PromotionOption) -> bool:
    """Return whether a replica is away, moved or restarted, after a restart reset the master's semi-sync.

    Otherwise the transactions that only the master has were still waiting when it crashed.
    """
    failed = frozen.failed
    moved = (entry for entry in failed.departures if entry.cause is DepartureCause.RECONFIGURED)
    if not all(has_reached_position(option.has, entry.bound) for entry in moved):
        return True
    released = {entry.key for entry in failed.departures if entry.is_released}
    recorded = {member.key for member in failed.cluster_record.members if member.acknowledging_run}
    return any(acknowledges(down) and down.key not in released for down in frozen.unreachable) or any(
        not replica.master_server_id or replica.started_at >= failed.started_at
        for replica in frozen.reachable
        if acknowledges(replica) or replica.key in recorded
    )


def check_acknowledged_writes(
    frozen: FrozenCluster, candidates: Sequence[Candidate], option: PromotionOption
) -> Cause | None:
    """Refuse if enough replicas to meet the wait count may have acknowledged a commit the candidate lacks."""
    record, is_seen = frozen.failed.durability, not was_never_seen(frozen.failed)
    is_exposed = is_unprotected(frozen.failed) and (is_seen or not record.is_protected)
    if is_exposed and not _only_relayed(frozen.failed, option):
        text = f"{frozen.failed.key} was unprotected, and may have confirmed commits that no replica has"
        return Cause(RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, text)
    if not _may_be_lossless(frozen) and not record.may_be_protected:
        return None if is_seen else _check_unpolled_master(frozen)
    failed = with_latest_departures(frozen)
    clients = clients_of(failed, (*frozen.reachable, *frozen.unreachable))
    uncovered = [entry for entry in failed.departures if not has_reached_position(option.has, entry.bound)]
    released = _released(failed, option)
    unstopped = [
        down.key for down in frozen.unreachable if clients.may_include(down) and down.key not in released
    ]
    unstopped += _possibly_repointed(frozen)
    risks = {
        gone.key: f"{gone.key} {_CAUSE_TEXT[gone.cause]}" for gone in uncovered if gone.cause in _CAUSE_TEXT
    }
    risks |= {
        peer.key: why_cannot_supply(peer, option)
        for peer in candidates
        if (acknowledges(peer.instance) or peer.key in record.replicas) and peer.holds & option.abandoned
    }
    wait_count = max(1, failed.semi_sync_master_wait_count)
    if record.is_protected:
        wait_count = min(wait_count, record.wait_count)
    if len({*unstopped, *risks}) + clients.unknown < wait_count:
        return None
    reasons = list(risks.values())
    if unstopped:
        names = ", ".join(map(str, unstopped))
        reasons.insert(0, f"{names} may have the only copy of committed writes")
    if clients.unknown:
        count = failed.semi_sync_master_clients
        reasons.append(
            f"the master reported {count} semi-sync replicas, {clients.unknown} of them not discovered"
        )
    text = f"{'; '.join(reasons)} (lossless semi-sync, wait count {wait_count})"
    return Cause(RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, text, tuple(unstopped))


def check_confirmed_alone(frozen: FrozenCluster, option: PromotionOption) -> Cause | None:
    """Refuse if a lossless master may have confirmed commits by itself that the candidate lacks."""
    failed = with_latest_departures(frozen)
    if may_have_confirmed_at_shutdown(failed):
        text = (
            f"{failed.key} was shut down, and no semi-sync replica saw it close its connection, so it may "
            "have confirmed commits that no replica has"
        )
    elif missing := confirmed_alone(failed, like=option.has) - option.has:
        text = f"{failed.key} has confirmed commits without a replica, and no replica has {missing}"
    else:
        return None
    return Cause(RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES, text, remedy=f"start the master {failed.key}")


def check_unreachable_acknowledgers(frozen: FrozenCluster, option: PromotionOption) -> Cause | None:
    """Refuse if semi-sync with weaker settings may have left commits only on unreachable replicas."""
    failed = frozen.failed
    if not (failed.semi_sync_master_enabled and failed.semi_sync_master_status) or _may_be_lossless(frozen):
        return None
    released = _released(failed, option)
    keys = tuple(down.key for down in frozen.unreachable if acknowledges(down) and down.key not in released)
    if len(keys) < max(1, failed.semi_sync_master_wait_count):
        return None
    names = name_list(keys)
    return Cause(
        RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES,
        f"{names} may have the only copy of committed writes (semi-sync)",
        keys,
        remedy=f"start {names} or the master {failed.key}, set AheadReplicaWaitSeconds to limit this wait",
    )


def _released(failed: Instance, option: PromotionOption) -> set[InstanceKey]:
    """Return the absent replicas that acknowledged nothing which the candidate lacks."""
    return {
        entry.key
        for entry in failed.departures
        if entry.is_released and has_reached_position(option.has, entry.bound)
    }


def _only_relayed(failed: Instance, option: PromotionOption) -> bool:
    """Return whether the master is a standby whose successor has all that it was last seen to have."""
    if not failed.is_standby or failed.cluster_record.writes is not WriteState.NEVER:
        return False
    # The source may be unable to resend the rest, and a standby that restarted writable may have written it.
    return not isinstance(option.has, LogPrefix) and not parse_gtids_for(failed, failed.executed) - option.has


def _may_be_lossless(frozen: FrozenCluster) -> bool:
    """Return whether the master was lossless, or may have become so since its poll was stored.

    Disabled semi-sync and disabled wait_no_replica are often temporary: a restart or a DBA reverts them.
    """
    failed = frozen.failed
    if failed.seen_at or was_never_seen(failed):
        return has_lossless_settings(failed)
    is_enabled = failed.semi_sync_master_enabled or any(
        map(acknowledges, (*frozen.reachable, *frozen.unreachable))
    )
    return has_lossless_settings(
        replace(failed, semi_sync_master_enabled=is_enabled, semi_sync_master_wait_no_replica=True)
    )


_CAUSE_TEXT = {
    DepartureCause.PROMOTED: "failed before any replica had fetched the last commits of the previous master",
    DepartureCause.RELAY_LOG_LOST: "discarded its relay log in a restart or reset, or had not synced it "
    "(sync_relay_log), possibly with the only copy of acknowledged transactions",
    DepartureCause.RECONFIGURED: "was just moved or reconfigured, and may have acknowledged transactions "
    "that the other replicas lack",
}


def _possibly_repointed(frozen: FrozenCluster) -> list[InstanceKey]:
    """Return the members that a promotion may have re-pointed, if no poll has confirmed the result yet."""
    failed = frozen.failed
    is_unconfirmed = any(
        entry.cause is DepartureCause.PROMOTED and entry.since >= failed.seen_at
        for entry in failed.departures
    )
    lost = (server for server in frozen.strays if server.is_replica and not server.is_last_check_valid)
    return [
        server.key
        for server in lost
        if server.key in failed.durability.replicas
        or (is_unconfirmed and acknowledges(server) and failed.cluster_record.member(server.key))
    ]


def accept_loss_advice(failed: InstanceKey, first: str = "remove the cause, restore the master") -> str:
    return Prose(
        f"{first}, or fail over even if transactions are lost: ",
        Command("force-master-failover", failed, "--accept-loss"),
    )


def refused_loss_advice(frozen: FrozenCluster, risk: Cause | None) -> str:
    """Say how to get past a refusal. A replica that died with its master may have lost its relay log."""
    failed = with_latest_departures(frozen)
    key, holders = failed.key, [peer for peer in frozen.unreachable if risk and peer.key in risk.unreachable]
    if risk is not None and risk.remedy:
        return accept_loss_advice(key, risk.remedy)
    if risk is None or risk.code is not RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES:
        return accept_loss_advice(key)
    # If a poll of the master followed the replica's failure, it is known what the replica can have had.
    bounded = {entry.key for entry in failed.departures if entry.bound.is_known}
    volatile = [peer for peer in holders if peer.restart_may_lose_relay_log and peer.key not in bounded]
    if volatile and len(volatile) == len(holders):
        is_discarded = volatile[0].restart_discards_relay_log
        why = "a restart discards the relay log" if is_discarded else "sync_relay_log is not 1"
        names = name_list([peer.key for peer in volatile])
        exited = (CheckOutcome.LOST, CheckOutcome.REFUSED)  # a killed server shows one, and then the other
        is_cut_off = any(peer.last_check_outcome not in exited for peer in volatile)
        reconnect = f"repair the network if {names} is still running, " if is_cut_off else ""
        futile = f"starting {names} cannot prove that nothing is lost, because {why}"
        return accept_loss_advice(key, f"{futile}; {reconnect}start the master {key}")
    if holders:
        names = name_list([peer.key for peer in holders if peer not in volatile])
        return accept_loss_advice(key, f"start {names} or the master {key}")
    is_lost = any(entry.cause is DepartureCause.RELAY_LOG_LOST for entry in failed.departures)
    return accept_loss_advice(key, f"start the master {key}") if is_lost else accept_loss_advice(key)


def with_relay_log_advice(way: str, candidates: Sequence[Candidate]) -> str:
    """Put first how to repair a MariaDB replica whose relay log may hold the only copy of commits."""
    for peer in candidates:
        can_apply = peer.unapplied_transactions and not has_unreadable_relay_log(peer.instance)
        if can_apply and (caution := relay_log_caution(peer.instance)):
            start = Command("start-replica", peer.key)
            return Prose(f"{caution}: fix what stopped its SQL thread and run ", start, "; otherwise ", way)
    return way


def no_candidate_advice(frozen: FrozenCluster, policy: PromotionPolicy) -> str:
    """Suggest the least drastic commands that would make a replica eligible for promotion."""
    failed = frozen.failed

    def best(replicas: Sequence[Instance], under: PromotionPolicy) -> InstanceKey | None:
        options = rank(failed, assess(failed, replicas, under, frozen.unreachable), under)
        return next((option.candidate.key for option in options if not option.bans), None)

    def allow(key: InstanceKey) -> str:
        return Prose("allow one with ", Command("register-candidate", key, "-R neutral"))

    neutral, forced = (
        [replace(replica, promotion_rule="neutral") for replica in frozen.reachable],
        replace(policy, forced=True, unfit={}),
    )
    if (key := best(neutral, policy)) is not None:
        return allow(key)
    if best(frozen.reachable, forced) is not None:
        return accept_loss_advice(failed.key)
    pairs = zip(frozen.reachable, neutral, strict=True)
    for replica, allowed in sorted(
        pairs, key=lambda pair: (pair[0].has_replication_filters, pair[0].promotion_rule == "must_not")
    ):
        if best([allowed], replace(forced, designated=replica.key)) is not None:
            first = Prose(allow(replica.key), ", then ") if replica.promotion_rule == "must_not" else ""
            return Prose(
                first,
                "promote it even if it is missing data: ",
                Command("force-master-takeover", failed.key, "--accept-loss", other=replica.key),
            )
    # After a forced attempt, a plain recovery would only meet the refusal that led to that attempt.
    retry = (
        Command("force-master-failover", failed.key, "--accept-loss")
        if policy.forced
        else Command("recover", failed.key)
    )
    return Prose("start a server or change the setting named above, then run ", retry)


def _check_unpolled_master(frozen: FrozenCluster) -> Cause | None:
    """Refuse if the master's settings are unknown, semi-sync is in use, and a replica is unreachable."""
    unstopped = [str(replica.key) for replica in frozen.unreachable if not replica.is_downtimed]
    if not unstopped or not any(map(acknowledges, (*frozen.reachable, *frozen.unreachable))):
        return None
    return Cause(
        RefusalCode.MAY_LOSE_ACKNOWLEDGED_WRITES,
        f"{frozen.failed.key} was already down at the first poll and may have used lossless semi-sync, and "
        f"{', '.join(unstopped)} may hold transactions that no reachable replica has: start them",
    )
