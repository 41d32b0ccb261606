"""Plans the repair of a replica whose relay log is unreadable, as after a power loss."""

from __future__ import annotations

from services.cluster_record.reused_gtids import why_cannot_catch_up
from services.model.advice import Prose
from services.model.instance import Instance
from services.model.rejoin_state import has_unreadable_relay_log, rebuild_advice
from services.model.topology.merging import has_lossless_settings
from services.planning.control_subject import step
from services.planning.plan import Plan, Refusal, in_sequence
from services.planning.rejoin.rejoin import REJOIN
from services.planning.relocation.move_checks import MoveRefusedError, Servers
from services.planning.step_kinds import StepKind
from services.planning.step_options import RefetchOptions


def needs_refetch(replica: Instance, master: Instance) -> bool:
    """Return whether a replica in the master's tree has to fetch its relay log again."""
    return has_unreadable_relay_log(replica) and replica.cluster_name == master.cluster_name


def plan_refetch(replica: Instance, master: Instance, servers: Servers) -> Plan | Refusal:
    """Plan to discard the relay log. The step checks that the source can send all of it again."""
    try:
        source = servers.server(replica.master_key)
    except MoveRefusedError as error:
        return Refusal.because(f"the relay log of {replica.key} may hold the only copy of commits: {error}")
    member = master.cluster_record.member(replica.key)
    if member is not None and member.is_ahead:
        why = f"has transactions that {master.key} lost in a restore"
        return Refusal.because(Prose(f"{replica.key} {why}: ", rebuild_advice(replica)))
    if why := why_cannot_catch_up(replica, master):
        return Refusal.because(
            Prose(f"{replica.key} cannot catch up, because {why}: ", rebuild_advice(replica))
        )
    # It may have acknowledged commits before a restart or a policy disabled its semi-sync.
    is_lossless = has_lossless_settings(source) or source.durability.may_be_protected
    refetch = step(
        replica,
        StepKind.REFETCH_RELAY_LOG,
        f"discard its unreadable relay log and fetch it again, provided that {source.key} has all of it",
        source=source.key,
        gtid_set=replica.executed,
        options=RefetchOptions(may_have_acknowledged=is_lossless and source.key == master.key),
        undo="start its IO thread again",
    )
    return Plan(name=REJOIN, subject=replica.key, steps=in_sequence([refetch]))
