"""Tells an operator what a promotion does with a cluster whose master is read-only."""

from __future__ import annotations

from services.model.advice import Command, Prose
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.cluster_record import ClusterKind, WriteState


def stays_read_only_note(master: Instance, successor: InstanceKey) -> str:
    is_fed = master.is_standby or (
        master.external_channels and master.cluster_record.kind is ClusterKind.STANDBY
    )
    command = Command("promote-standby" if is_fed else "set-writeable", successor)
    return Prose(
        f"{successor} stays read-only, as {master.key} was; to enable writes on the cluster, run ", command
    )


def made_writable_note(master: Instance, successor: InstanceKey) -> str:
    state = (
        "had been set read-only" if master.cluster_record.writes is WriteState.READ_ONLY else "was read-only"
    )
    return f"{master.key} {state}, but {successor} is made writable"
