"""Plans the retirement of a replica or an old master: it stays read-only, without a source, with its data."""

from __future__ import annotations

from collections.abc import Sequence

from services.model.advice import Command, Prose
from services.model.instance import Instance
from services.model.records.departure import DepartureCause
from services.model.topology.merging import has_lossless_settings
from services.planning.candidates import assess
from services.planning.control_replication import disable_source_step
from services.planning.control_subject import step
from services.planning.eligibility import PromotionPolicy
from services.planning.external_sources import detach_external_steps
from services.planning.operations.routine_checks import absence_of, why_unsupported
from services.planning.plan import Plan, Refusal, Step, in_sequence
from services.planning.scheduled_events import stop_scheduler_steps
from services.planning.semi_sync.blocking_check import is_acknowledging
from services.planning.semi_sync.commit_holders import clients_of
from services.planning.semi_sync.planned_stops import steps_before_stop
from services.planning.semi_sync.policy_situation import has_other_writer
from services.planning.step_kinds import StepKind
from services.planning.step_options import ReadOnlyOptions, SemiSyncOptions

RETIRE = "retire"


def plan_retirement(
    server: Instance, master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy
) -> Plan | Refusal:
    """Plan the changes on the server. One that is down has none: it is only tagged and forgotten."""
    reason = why_unsupported(RETIRE, (server, master)) or _why_needed(server, master, cluster)
    if reason := reason or _why_not_released(server, master, cluster):
        return Refusal.because(reason)
    absence = absence_of(server, master, cluster, policy)
    if absence.refusal:
        return Refusal.because(absence.refusal)
    key, is_up = server.key, server.is_last_check_valid
    down = f"{key} is down, so it is not changed: if it starts and replicates again, it is reported"
    warnings = absence.note, _failover_warning(server, master, cluster, policy), "" if is_up else down
    warning = "; ".join(filter(None, warnings))
    is_last = absence.unprotects and not has_other_writer(master, cluster)
    first = steps_before_stop(master, cluster) if is_last else []
    return Plan(
        name=RETIRE,
        subject=key,
        steps=in_sequence((*first, *_steps(server, master, cluster))) if is_up else (),
        notes=(
            *([f"{key} is downtimed first, and its readers get time to leave"] if is_up else []),
            f"{key} is then forgotten, and keeps its data",
            *filter(None, [warning]),
        ),
        warning=warning,
    )


def _why_needed(server: Instance, master: Instance, cluster: Sequence[Instance]) -> str:
    key = server.key
    if key == master.key:
        return Prose(
            f"{key} is a master: first run ",
            Command("graceful-master-takeover-auto", key),
            ", or remove the whole cluster with ",
            Command("forget-cluster", key),
        )
    if not master.is_last_check_valid or (master.read_only and not master.is_standby):
        state = "read-only" if master.is_last_check_valid else "unreachable"
        return f"the master {master.key} is {state}, so {key} may still be needed: restore writes first"
    if replicas := [str(peer.key) for peer in cluster if key in peer.source_keys and peer.key != master.key]:
        return Prose(
            f"{key} has replicas ({', '.join(replicas)}): retire them first, or move them with ",
            Command("relocate-replicas", key, other=master.key),
        )
    if server.has_several_sources:
        return f"{key} has several sources: remove the channels to other clusters first"
    if server.last_check_outcome.has_replied and not server.is_last_check_valid:
        return f"{key} is up, but cannot be read ({server.last_check_error}): correct that, or stop it"
    return ""


def _why_not_released(server: Instance, master: Instance, cluster: Sequence[Instance]) -> str:
    """Refuse to forget an absent replica that may be the only other holder of an acknowledged commit."""
    is_lossless = has_lossless_settings(master) or master.durability.is_protected
    if server.is_last_check_valid or server.master_key != master.key or not is_lossless:
        return ""
    if not clients_of(master, [peer for peer in cluster if peer.master_key == master.key]).may_include(
        server
    ):
        return ""
    absences = (entry for entry in master.departures if entry.cause is DepartureCause.UNREACHABLE)
    if any(entry.key == server.key and entry.is_released for entry in absences):
        return ""
    return (
        f"{server.key} is down and has not been released, so it may have acknowledged commits that no other "
        "replica has: start it, or wait until it has been absent for AbsentReplicaSeconds and another "
        "replica has caught up"
    )


def _steps(server: Instance, master: Instance, cluster: Sequence[Instance]) -> list[Step]:
    what = "set it read-only, if possible for privileged accounts too"
    steps = [step(server, StepKind.SET_READ_ONLY, what, options=ReadOnlyOptions(all_accounts=True))]
    if server.semi_sync_master_enabled:
        steps.append(disable_source_step(server))
    if server.scheduled_events:
        steps += stop_scheduler_steps(server, required=False)
    steps += detach_external_steps(server, cluster, master=master.key)
    if server.is_replica:
        steps.append(step(server, StepKind.FORGET_SOURCE, "stop replication, and remove its channel"))
    if server.semi_sync_replica_enabled:
        off = SemiSyncOptions(enabled=False)
        steps.append(step(server, StepKind.SEMI_SYNC_REPLICA, "disable replica-side semi-sync", options=off))
    return steps


def _failover_warning(
    server: Instance, master: Instance, cluster: Sequence[Instance], policy: PromotionPolicy
) -> str:
    others = [peer for peer in cluster if peer.master_key == master.key and peer.key != server.key]
    reachable = [peer for peer in others if peer.is_last_check_valid]
    if all(candidate.bans for candidate in assess(master, reachable, policy)):
        return f"the cluster is left without failover, because no other replica could replace {master.key}"
    durability, left = policy.durability, sum(map(is_acknowledging, others)) - 1
    needed = int(not durability.may_continue) if durability.is_managed else master.required_ack_count
    if has_lossless_settings(master) and left < needed:
        return (
            "after the next failover, commits would hang for lack of a semi-sync replica: add a replica, or "
            "use a DurabilityPolicy with OnLastReplicaLost set to continue"
        )
    return ""
