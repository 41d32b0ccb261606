"""Plans a rebuild: a server leaves its cluster, gets a copy of a donor's data, and joins as a replica."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from services.cluster_record.lost_data import parse_gtids_for, replicas_with_lost_data
from services.cluster_record.outside_promotions import is_ahead_of
from services.model.advice import Command, Prose, joined
from services.model.commit_wait import is_waiting_for_ack
from services.model.durability_policy import is_excluded_from_automation
from services.model.instance import Instance, ThreadState
from services.model.keys import NO_KEY, InstanceKey
from services.model.plurals import name_list
from services.model.records.durability_record import NO_RECORD
from services.model.rejoin_state import (
    skipped_transactions,
    unsent_transactions,
    why_not_comparable,
    written_with_id_of,
)
from services.model.tags import INCOMPLETE_COPY, SKIPPED_TRANSACTION, UNVERIFIED_TABLES
from services.model.topology.aliases import is_lost_or_rebuilding
from services.model.topology.merging import has_lossless_settings
from services.model.topology.outside_readers import unpolled_replicas
from services.model.versions import Version
from services.planning.compatibility import GtidGap, why_cannot_follow
from services.planning.control_replication import disable_source_step
from services.planning.control_subject import step
from services.planning.eligibility import promotion_rule_rank
from services.planning.external_sources import detach_external_steps
from services.planning.plan import Plan, Refusal, Step, in_sequence
from services.planning.rejoin.prerequisites import missing_on_servers
from services.planning.rejoin.rejoin import (
    RejoinRules,
    UnknownAccountError,
    attach_steps,
    extra_transactions,
    has_leftover_channel,
)
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.planning.semi_sync.blocking_check import Shortage, first_shortage, is_acknowledging
from services.planning.step_kinds import StepKind
from services.planning.step_options import (
    CopyOptions,
    DelayOptions,
    ExternalOptions,
    ReadOnlyOptions,
    RejoinOptions,
    Threads,
)

REBUILD = "rebuild"
ACCEPTS_LOSS = "accept-loss"
"""The argument of a rebuild or rewind request that accepts unsaved data or an incomplete copy."""

_MIN_CLONE_VERSION = (8, 0, 17)
_MIN_MIXED_VERSION = (8, 0, 37)
_HARMLESS_TIMEOUT_MS = 30_000
"""Semi-sync falls back to asynchronous after its timeout, so a timeout up to this only delays a copy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildRequest:
    target: InstanceKey
    master: InstanceKey
    donor: InstanceKey = NO_KEY
    has_hook: bool = False
    runs_template: bool = False
    """Whether the hook is the shipped script."""
    is_automatic: bool = False
    accepts_loss: bool = False
    trusts_polled_grants: bool = False
    """Whether to refuse for plugins and privileges, which a real rebuild checks on the live servers."""


def plan_rebuild(request: RebuildRequest, servers: Servers, rules: RejoinRules) -> Plan | Refusal:
    """Plan a rebuild. The ``successor`` field of the plan holds the donor."""
    try:
        target, master = servers.server(request.target), servers.server(request.master)
        is_new = _check_target(target, master, servers)
        unmet = []
        if not request.has_hook and not _has_clone(target):
            unmet.append(_hook_advice(target))
        by_hook = request.has_hook or bool(unmet)
        # The setup for a policy has changed how the server starts, perhaps since its last start.
        if target.always_starts_writable and not (by_hook or rules.is_managed):
            unmet.append(
                f"{target.key} starts writable and reads no persisted settings, so clients could write to "
                "the copy: add read_only = ON to its option file, or --read-only to its command line, and "
                "restart it;"
            )
        donor = _choose_donor(replace(request, has_hook=by_hook), target, master, servers)
        _check_script(donor, request)
        try:
            after = steps_after_copy(target, master, servers, rules, target.sql_delay_seconds)
        except UnknownAccountError as error:
            unmet.append(str(error))
    except MoveRefusedError as error:
        return Refusal.because(error.args[0])
    if unmet or request.trusts_polled_grants:
        unmet += missing_on_servers(target, donor, by_hook=by_hook, is_refused=bool(unmet))
    if unmet:
        return Refusal.because(f"{' and '.join(unmet)} the node notices changes within about 20 s")
    method = CopyOptions(by_hook=request.has_hook)
    before = [
        step(
            target,
            StepKind.CHECK_REBUILD,
            "check that the copy can be made",
            source=donor.key,
            options=replace(method, must_be_empty=is_new, accepts_loss=request.accepts_loss),
        ),
        step(target, StepKind.SET_READ_ONLY, "set it read-only", options=ReadOnlyOptions(all_accounts=True)),
    ]
    if target.semi_sync_master_enabled:
        before.append(disable_source_step(target))
    removal = ExternalOptions(is_forced=request.accepts_loss)
    before += detach_external_steps(target, servers, master=master.key, options=removal)
    if request.is_automatic:
        what = "check that it has no extra transactions beyond those that were saved"
        before.append(step(target, StepKind.CHECK_NO_EXTRA, what, source=master.key))
    before.append(
        step(target, StepKind.FORGET_SOURCE, "remove its replication channel, so that no failover uses it")
    )
    shortage = first_shortage(in_sequence(before), list(servers))
    if shortage and (why := _why_still_needed(target, shortage, servers, rules)):
        return Refusal.because(why)
    pause = "5 s" if rules.is_managed else "its semi-sync timeout"
    unprotected = (
        f"commits on {master.key} pause for up to {pause}, and are unprotected until it has a replica"
    )
    what = (
        f"replace all its data with a copy of {donor.key}, "
        f"using {'RebuildProcesses' if method.by_hook else 'CLONE'}"
    )
    copy = (
        step(target, StepKind.COPY_DATA, what, source=donor.key, options=method),
        step(
            target,
            StepKind.AWAIT_RESTART,
            "wait for mysqld to restart; without a supervisor, start it manually",
            gtid_set=donor.executed,
        ),
    )
    extra = extra_transactions(target, master)
    account = (
        f"during the copy, the replication account of {target.key} is kept only in the leader's memory: if "
        "the rebuild fails or the leader changes, set ReplicationUser and ReplicationPassword, and "
        "rebuild it again"
    )
    return Plan(
        name=REBUILD,
        subject=target.key,
        successor=donor.key,
        steps=in_sequence((*before, *copy, *after)),
        checks=("it is not a master, has no replicas, and does not belong to another cluster",),
        notes=(
            f"all data, accounts and binary logs on {target.key} will be deleted",
            *([f"these transactions are on {target.key} but not on the master: {extra}"] if extra else []),
            *([account] if rejoin_with_own_channel(after) else []),
            *([unprotected] if shortage and not shortage.replicas else []),
        ),
    )


def _why_still_needed(target: Instance, shortage: Shortage, servers: Servers, rules: RejoinRules) -> str:
    """Return why the master cannot spare a semi-sync replica. A policy may spare one that needs repair."""
    if not rules.is_managed and _times_out(servers.server(shortage.master)):
        return ""
    if not rules.is_managed or not (target.applier_state is ThreadState.STOPPED or target.unverified_tables):
        return str(shortage)
    if rules.may_continue or shortage.replicas:
        return ""
    needed = f"the commits of {shortage.master} depend on {target.key}, and would wait for the whole rebuild"
    for peer in servers.replicas_of(shortage.master):
        if peer.key != target.key and peer.is_last_check_valid and not peer.replication_running:
            return f"{needed}: first repair {peer.key}, as its finding says"
    return f"{needed}: add a replica first, or set OnLastReplicaLost to continue until the rebuild has ended"


def _times_out(master: Instance) -> bool:
    return 0 < master.semi_sync_master_timeout_ms <= _HARMLESS_TIMEOUT_MS


def rejoin_with_own_channel(steps: Sequence[Step]) -> Step | None:
    """Return the REJOIN step if it needs the account of the server's own channel, which the copy deletes."""
    return next((step for step in steps if step.options == RejoinOptions(step.instance)), None)


def steps_after_copy(
    target: Instance, master: Instance, servers: Servers, rules: RejoinRules, delay_seconds: int
) -> Sequence[Step]:
    """Plan the steps after the copy, during which the master may have changed. Raises MoveRefusedError."""
    _check_has_no_replicas(target, master, servers)
    *prepare, join = attach_steps(
        target, master, servers, rules, may_acknowledge=not delay_seconds, has_own_channel=target.is_replica
    )
    forget = step(target, StepKind.FORGET_SOURCE, "remove any replication channel that it has")
    delay = step(
        target,
        StepKind.SET_DELAY,
        "restore its delay",
        options=DelayOptions(delay_seconds),
        threads=Threads.BOTH,
    )
    events = step(
        target,
        StepKind.DISABLE_EVENTS,
        "disable its scheduled events",
        required=False,
    )
    return [*prepare, events, forget, join, *([delay] if delay_seconds else [])]


def restart_alternative(target: Instance, master: Instance) -> str:
    """Advise on a replica with a stopped SQL thread that cannot be copied. Return "" for any other server.

    The thread may show no error, because a failover clears it when it re-points the replica.
    """
    if target.applier_state is not ThreadState.STOPPED or target.master_key != master.key:
        return ""
    extra = extra_transactions(target, master)
    return Prose(
        f"or, without a copy, correct what stopped the SQL thread of {target.key} and run ",
        Command("start-replica", target.key),
        f"{f', which leaves its errant transactions there: {extra}' if extra else ''}",
    )


def is_master_again(master: Instance, members: Sequence[Instance]) -> bool:
    """Return whether a DBA has turned a server whose rebuild failed into the cluster's working master.

    Its data then counts as complete, unless another member has older transactions that it lacks.
    """
    if not master.is_being_rebuilt or not master.is_last_check_valid or master.read_only:
        return False
    others = [peer for peer in members if peer.key != master.key]
    is_followed = any(
        peer.master_key == master.key and peer.is_last_check_valid and peer.replication_running
        for peer in others
    )
    is_comparable = not any(why_not_comparable(peer, master) for peer in others)
    has_all = is_comparable and not any(extra_transactions(peer, master) for peer in others)
    return is_followed and has_all and not replicas_with_lost_data(master.cluster_record)[0]


def _check_has_no_replicas(target: Instance, master: Instance, servers: Servers) -> None:
    key = target.key
    if key == master.key or target.is_co_master:
        raise MoveRefusedError(
            f"{key} is a master and cannot be rebuilt; for a new, empty server, name its cluster with -a"
        )
    keys = [peer.key for peer in servers if key in peer.source_keys]
    if has_leftover_channel(master, target):  # a copy of the master has that channel too
        keys = [other for other in keys if other not in (master.key, key)]
    if keys:
        raise MoveRefusedError(
            Prose(
                f"{key} has replicas ({', '.join(map(str, keys))}): forget any that are permanently gone, "
                "and rebuild the others first, or move them with ",
                Command("relocate-replicas", key, other=master.key),
            )
        )
    if is_lost_or_rebuilding(target):
        return  # the delete gate judges the replicas that a failover left behind
    if names := unpolled_replicas(target, list(servers), "", lambda key: key not in target.binlog_readers):
        raise MoveRefusedError(f"{key} has replicas outside this cluster: relocate {name_list(names)}")


def _check_is_not_successor(target: Instance, root: Instance) -> None:
    """Protect a recorded master whose old channel has made the deposed master the root of its tree."""
    is_recorded = target.cluster_record.master == target.key and root.cluster_record.master != root.key
    if is_recorded and root.read_only and is_ahead_of(target, (), root):
        raise MoveRefusedError(
            Prose(
                f"{target.key} is the recorded master, and has transactions that {root.key} lacks: run ",
                Command("reset-replica", target.key),
                f", or first fail back to {root.key}",
            )
        )


def _check_target(target: Instance, master: Instance, servers: Servers) -> bool:
    """Return whether the target is new to the cluster. Raises MoveRefusedError if it cannot be rebuilt."""
    _check_has_no_replicas(target, master, servers)
    _check_is_not_successor(target, master)
    key, is_member = target.key, target.cluster_id == master.cluster_id
    if target.is_group_member or target.has_several_sources or (target.is_replica and not is_member):
        raise MoveRefusedError(
            f"{key} is not in the same cluster as {master.key}, so it cannot be rebuilt from that cluster"
        )
    if reason := why_not_comparable(target, master):
        raise MoveRefusedError(f"a rebuild needs the same kind of GTIDs on both servers: {reason}")
    if reason := why_cannot_follow(target, master, servers.policy, GtidGap()):
        raise MoveRefusedError(reason)
    for peer in servers:
        is_replicating = peer.is_last_check_valid and peer.cluster_id == master.cluster_id and peer.is_replica
        if not is_member and is_replicating and peer.server_id == target.server_id:
            raise MoveRefusedError(
                f"{key} has the server_id of {peer.key} ({peer.server_id}), and would disconnect it: give it "
                "a unique server_id in its option file, and restart it"
            )
    return not is_member


def _check_script(donor: Instance, request: RebuildRequest) -> None:
    if donor.has_innodb_binlog and (request.runs_template or not request.has_hook):
        raise MoveRefusedError(
            f"{donor.key} has binlog_storage_engine = innodb, which the script mariadb-rebuild does not "
            "support: set RebuildProcesses to a script of your own, under another name"
        )


def _has_clone(server: Instance) -> bool:
    return not server.is_mariadb and Version.parse(server.version).numbers >= _MIN_CLONE_VERSION


def _hook_advice(target: Instance) -> str:
    script = ", such as the script of `orchestray template mariadb-rebuild`" if target.is_mariadb else ""
    return (
        f"{target.key} runs {target.version}, which does not support CLONE: set RebuildProcesses{script} "
        "(see docs/operate/rebuild.md);"
    )


def _choose_donor(request: RebuildRequest, target: Instance, master: Instance, servers: Servers) -> Instance:
    members = [
        peer for peer in servers if peer.cluster_name == master.cluster_name and peer.key != target.key
    ]
    options = [peer for peer in members if request.donor in (NO_KEY, peer.key)]
    reasons = {
        peer.key: _why_not_donor(peer, target, master, request) or _why_copy_blocked(peer, members)
        for peer in options
    }
    eligible = [server for server in options if not reasons[server.key]]
    if not eligible:
        listed = joined(Prose(f"{key} ", why) for key, why in reasons.items())
        stranger = f"{request.donor} is not another member of its cluster"
        raise MoveRefusedError(Prose(f"no donor for {target.key}: ", listed or stranger))
    # Avoid loading the master, the link between data centers, and the best failover candidate.
    return min(
        eligible,
        key=lambda server: (
            server.key == master.key,
            is_excluded_from_automation(server),
            server.data_center != target.data_center,
            -promotion_rule_rank(server),
            server.key,
        ),
    )


def _why_not_donor(donor: Instance, target: Instance, master: Instance, request: RebuildRequest) -> str:
    is_replica = donor.key != master.key
    ours, theirs = (Version.parse(server.version).numbers for server in (target, donor))
    is_compatible = ours == theirs or (ours[:2] == theirs[:2] and min(ours, theirs) >= _MIN_MIXED_VERSION)
    untag = Command("untag", donor.key, f"--tag {INCOMPLETE_COPY}")
    checks = (
        (not donor.is_last_check_valid, "is unreachable"),
        (
            not request.has_hook and not is_compatible,
            f"runs {donor.version}, and CLONE needs {target.version}",
        ),
        (donor.is_being_rebuilt, "is being rebuilt"),
        (
            donor.has_incomplete_copy,
            Prose("has an incomplete copy of the data (once it is complete, run ", untag, ")"),
        ),
        (is_replica and donor.has_skipped_transaction, f"is tagged {SKIPPED_TRANSACTION}"),
        (is_replica and donor.unverified_tables, f"is tagged {UNVERIFIED_TABLES}"),
        (is_replica and not (donor.replication_running and donor.uses_gtid), "does not replicate by GTID"),
        (is_replica and donor.master_key != master.key and request.donor == NO_KEY, "is an indirect replica"),
        (is_replica and donor.has_replication_filters, "has replication filters"),
        (donor.sql_delay_seconds > 0, "is delayed"),
        (donor.has_several_sources, "is a multi-source replica"),
        (is_replica and _has_errant(donor, master), "has errant transactions"),
        (unsent_transactions(donor, master), f"lacks transactions that {master.key} has not logged"),
        (skipped_transactions(donor, master), "has skipped transactions that carry its own server_id"),
        (
            is_replica and written_with_id_of(target, master) - parse_gtids_for(master, donor.executed),
            f"has not yet applied all that {target.key} wrote, which {target.key} would skip as a replica",
        ),
    )
    return next((reason for applies, reason in checks if applies), "")


def _has_errant(replica: Instance, master: Instance) -> bool:
    if replica.is_mariadb and master.is_mariadb:  # MariaDB polls do not report errant GTIDs.
        return bool(extra_transactions(replica, master))
    return bool(replica.gtid_errant)


def _why_copy_blocked(donor: Instance, members: Sequence[Instance]) -> str:
    """Return why waiting commits would block the copy. Under a durability policy, the rebuild avoids this."""
    acknowledging = sum(is_acknowledging(member) for member in members if member.master_key == donor.key)
    is_short = has_lossless_settings(donor) and acknowledging < max(1, donor.semi_sync_master_wait_count)
    is_waiting = is_waiting_for_ack(donor.commit_wait) and not _times_out(donor)
    will_wait = (is_short and not donor.read_only) or is_waiting
    if not will_wait or donor.durability != NO_RECORD:
        return ""
    return Prose(
        "has too few semi-sync replicas, so its commits would block the copy: run ",
        Command("disable-semi-sync-master", donor.key),
        " first",
    )
