"""Plans ``promote-standby``, which detaches a cluster from its external source and makes it writable."""

from __future__ import annotations

from services.cluster_record.write_gate import WriteDecision, WriteReason, write_gate
from services.model.advice import Command, Prose
from services.model.durability_policy import is_unprotected
from services.planning.control_subject import Subject, step
from services.planning.external_sources import detach_external_steps, source_names
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import ExternalOptions


def ask_write_gate(subject: Subject) -> WriteDecision:
    master = subject.instance
    return write_gate(WriteReason.STANDBY, master, master, subject.cluster, override=subject.force)


def warning(subject: Subject) -> str:
    master = subject.instance
    lapse = f"{master.key} is unprotected: it commits without semi-sync until a replica has caught up"
    return "; ".join(filter(None, (ask_write_gate(subject).warning, lapse if is_unprotected(master) else "")))


def why_not_promote(subject: Subject) -> str:
    server = subject.instance
    if server.is_replica and any(peer.is_standby for peer in subject.cluster):
        return Prose("it is a replica; run ", Command("promote-standby", options=f"-i {server.cluster_name}"))
    if not server.read_only:
        return "it is already writable"
    if not server.external_channels and not server.is_standby:
        return "it is not the master of a standby cluster; its source must match ExternalSourceFilters"
    return ask_write_gate(subject).refusal


def detach_steps(subject: Subject) -> tuple[Step, ...]:
    master = subject.instance
    channels = master.external_channels or master.cluster_record.external_channels
    check = step(
        master,
        StepKind.CHECK_STANDBY,
        f"check that {source_names(channels)} takes no writes, and wait for its last transactions",
        options=ExternalOptions(channels=channels, is_forced=subject.force),
    )
    options = ExternalOptions(is_forced=subject.force)
    return (check, *detach_external_steps(master, subject.cluster, options=options))
