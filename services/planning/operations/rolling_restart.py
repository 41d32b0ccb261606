"""Decides in which order a rolling restart takes a cluster's servers, and what keeps it from going on.

The client runs the job, and asks again before each step. So the plan follows from the polls and from one time
alone: a server that has started since then is done.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.memory_tables import MemoryTables
from services.model.receiver_restarts import lacks_stored_login, unstored_login_advice
from services.planning.eligibility import PromotionPolicy
from services.planning.operations.memory_tables import restart_effect, restart_notes, why_restart_would_stop
from services.planning.operations.routine_checks import Absence, absence_of, why_unsupported
from services.planning.semi_sync.planned_stops import awaits_suspension
from services.planning.setup.model import ServerSetup


class Action(StrEnum):
    RESTART = "restart"
    SKIP = "skip"
    DONE = "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class Turn:
    server: Instance
    action: Action
    is_deposed: bool
    obstacle: str
    """Why no server of the cluster may be restarted while this one is in its current state."""
    refusal: str
    """Why this server may not be restarted now."""
    note: str
    would_pause_writes: bool
    """Whether commits depend on this server until the policy has prepared for its stop."""


@dataclass(frozen=True, slots=True)
class RestartPlan:
    turns: tuple[Turn, ...]
    """Replicas come before their sources, because a replica may not be older than its source."""
    refusal: str
    notes: tuple[str, ...]
    is_managed: bool
    writable_start: str
    """The correction of the master's option file, if that is known to start it writable."""
    memory_effect: str = ""
    """What a restart does to the MEMORY tables, if there are any."""
    sees_all_tables: bool = True


def plan_rolling_restart(
    master: Instance,
    servers: Sequence[Instance],
    policy: PromotionPolicy,
    *,
    deposed: Collection[InstanceKey] = (),
    done: Collection[InstanceKey] = (),
    is_resumed: bool = False,
    setup: ServerSetup | None = None,
) -> RestartPlan:
    """Plan the job. A resumed one takes on an old master that could not follow its upgraded successor.

    ``setup`` is the master's. It shows how the master was started only until the takeover changes it.
    """
    turns = []
    for server in sorted(servers, key=lambda one: (one.key == master.key, -one.replication_depth, one.key)):
        is_deposed = server.key in deposed
        action = (
            Action.DONE if server.key in done else Action.SKIP if server.sql_delay_seconds else Action.RESTART
        )
        refusal, note, _ = (
            absence_of(server, master, servers, policy) if action is Action.RESTART else Absence()
        )
        turns.append(
            Turn(
                server=server,
                action=action,
                is_deposed=is_deposed,
                obstacle=_obstacle(server, master, awaits_rejoin=is_deposed and is_resumed),
                refusal=refusal,
                note=f"it is delayed by {server.sql_delay_seconds} s" if action is Action.SKIP else note,
                would_pause_writes=awaits_suspension(server, master, servers, policy.durability),
            )
        )
    refusal = why_unsupported("rolling-restart", servers) or _why_no_successor(master, servers)
    refusal = refusal or _why_login_would_be_lost(master, turns)
    notes, writable_start = _pair_notes(master, servers), ""
    if setup is not None and master.key not in done:
        refusal = refusal or _why_events_would_write(setup, policy)
        if setup.boots_writable:
            writable_start = f"add {setup.read_only_variable} = ON to the option file of {master.key}"
            notes += (
                f"{master.key} starts writable, so what a client writes to it right after its restart is "
                f"lost: {writable_start}",
            )
    memory = MemoryTables() if setup is None else setup.memory_tables
    refusal = refusal or why_restart_would_stop(
        memory, master, [one for one in servers if one.key not in done]
    )
    notes += restart_notes(memory, is_mariadb=master.is_mariadb)
    return RestartPlan(
        tuple(turns),
        refusal,
        notes,
        policy.durability.is_managed,
        writable_start,
        memory_effect=restart_effect(memory, is_mariadb=master.is_mariadb),
        sees_all_tables=memory.is_complete,
    )


def _why_login_would_be_lost(master: Instance, turns: Sequence[Turn]) -> str:
    restarted = (turn.server for turn in turns if turn.action is Action.RESTART)
    if (
        replica := next((server for server in restarted if lacks_stored_login(server, master)), None)
    ) is None:
        return ""
    advice = unstored_login_advice(replica)
    return f"{advice.cause}, so it could not reconnect after a restart: {advice.fix}"


def _why_events_would_write(setup: ServerSetup, policy: PromotionPolicy) -> str:
    """Moved events are disabled on the old master. Others stay enabled, and run with its scheduler."""
    master, name = setup.instance, "event_scheduler"
    has_events = master.is_mariadb and master.scheduled_events and not policy.durability.moves_events
    if not has_events or setup.boot_value(name) != "ON":
        return ""
    return (
        f"{master.key} starts its event scheduler, so its events could write to it as a replica: set "
        f"MoveScheduledEvents, or put {name} = OFF in its option file and run `{setup.confirm_sql(name)}`"
    )


def _obstacle(server: Instance, master: Instance, *, awaits_rejoin: bool) -> str:
    key = server.key
    if server.maintenance:
        return f"{key} is in maintenance ({server.maintenance})"
    if server.is_downtimed and not server.is_lost_in_recovery:
        why = f"{server.downtime_owner}: {server.downtime_reason}"
        return f"{key} is downtimed until {server.downtime_end_timestamp} ({why})"
    if not server.is_last_check_valid:
        return f"{key} is unreachable ({server.last_check_error})"
    if key == master.key:
        return f"the master {key} is read-only" if server.read_only and not server.is_standby else ""
    if awaits_rejoin or (server.replication_running and server.cluster_name == master.cluster_name):
        return ""
    return f"{key} does not replicate from the master"


def _why_no_successor(master: Instance, servers: Sequence[Instance]) -> str:
    if len(servers) > 1:
        return ""
    return f"{master.key} has no replica that could take over, so restart it yourself"


def _pair_notes(master: Instance, servers: Sequence[Instance]) -> tuple[str, ...]:
    current = [peer for peer in servers if peer.key != master.key and not peer.sql_delay_seconds]
    if len(current) != 1:
        return ()
    return ("in a pair, no server can replace the master while the other one restarts",)
