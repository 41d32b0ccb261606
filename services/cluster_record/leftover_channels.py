"""Recognizes a channel that the recorded master still has from its time as a replica.

A restore brings one back. It points to one of the master's own replicas, and by default starts with the
server. A promotion whose last step fails leaves one too, stopped or disconnected. Taken at face value, such a
channel makes the master a co-master or a replica. So the master is treated as having no source.
"""

from __future__ import annotations

from services.cluster_record.lost_data import shares_history
from services.model.advice import NO_ADVICE, Advice, Command
from services.model.channel import ThreadState
from services.model.instance import Instance
from services.model.instance_fields import with_fields
from services.model.keys import NO_KEY
from services.model.records.cluster_record import Role
from services.model.records.durability_record import NO_RECORD
from services.model.server_runs import is_same_run
from services.model.topology.merging import as_master, without_source

_WRITE_STATE = ("read_only", "super_read_only", "semi_sync_unbroken")


def ignore_leftover_channel(before: Instance, polled: Instance, source: Instance | None) -> Instance:
    """Return the polled server, without its source if it is the recorded master with a leftover channel.

    A channel remains a leftover until someone starts or changes it, even if ``source`` is replaced.
    """
    if polled.cluster_record.master != polled.key or len(polled.channels) > 1 or polled.in_group:
        return polled
    has_restarted = not is_same_run(before.started_at, polled.started_at)
    if before.leftover_source == NO_KEY:
        is_leftover = _was_disconnected(polled) or _has_appeared_with_restore(
            before, polled, has_restarted=has_restarted
        )
    else:
        was_started = before.leftover_receiver_state is ThreadState.STOPPED is not polled.receiver_state
        is_leftover = before.leftover_source == polled.master_key and (has_restarted or not was_started)
    if not is_leftover:
        return polled
    leftover = {"leftover_source": polled.master_key, "leftover_receiver_state": polled.receiver_state}
    master = without_source(with_fields(polled, leftover))
    return master if is_still_master(master, source) else polled


def ignore_channel_to_predecessor(successor: Instance) -> Instance:
    """Return a promoted server as a master, unless it may replicate from the deposed master on purpose."""
    if not successor.read_only:
        return successor if successor.receiver_state is ThreadState.RUNNING else as_master(successor)
    # A durability policy holds its master's writes to attach a replica, and polls can show that before the
    # durability record does. After a restart, the channel may have come from a backup instead.
    is_managed = successor.durability != NO_RECORD
    has_restarted = successor.cluster_record.has_different_start_time(successor.started_at)
    if not is_managed or has_restarted or successor.receiver_state is not ThreadState.STOPPED:
        return successor
    return with_fields(as_master(successor), {name: getattr(successor, name) for name in _WRITE_STATE})


def _was_disconnected(polled: Instance) -> bool:
    """Recognize a channel whose SQL thread could not be stopped. A detached replica keeps both running."""
    threads = polled.receiver_state, polled.applier_state
    return polled.master_key.is_detached and threads == (ThreadState.STOPPED, ThreadState.RUNNING)


def _has_appeared_with_restore(before: Instance, polled: Instance, *, has_restarted: bool) -> bool:
    member = polled.cluster_record.member(polled.master_key)
    if member is None or member.role is not Role.REPLICA or member.is_detached:
        return False
    if not before.started_at or before.master_key != NO_KEY:
        return False
    is_stopped = polled.receiver_state is ThreadState.STOPPED
    if has_restarted:
        # While this node was down, a DBA had the time to restart the master and to set up co-masters.
        return is_stopped or polled.read_only or bool(before.checked_at)
    # A dump brings the channel back without a restart. A channel that has connected knows its source's id.
    return is_stopped and not polled.read_only and not polled.master_server_id


def is_still_master(master: Instance, source: Instance | None) -> bool:
    """Return False if the leftover channel's source may have taken over, as in a manual switch."""
    record = master.cluster_record
    if record.master != master.key:
        return False
    if source is None:
        return True
    is_root = not source.master_key.is_server_address
    is_writer = not source.read_only and (not record.gtid_set or shares_history(source, record))
    if master.read_only:  # even an empty root must stay in the tree, or it would be proposed as a master
        return not (is_root or is_writer)
    return not (is_root and is_writer and master.leftover_receiver_state is ThreadState.RUNNING)


def leftover_channel_advice(master: Instance) -> Advice:
    """Describe the master's leftover channel and the command that removes it. It is empty if it has none."""
    if master.leftover_source == NO_KEY:
        return NO_ADVICE
    if master.leftover_source.is_detached:
        return Advice(
            f"the master {master.key} has a leftover, disconnected replication channel, as after a promotion "
            "during a backup",
            "once no backup runs there, remove it with ",
            Command("reset-replica", master.key),
        )
    state = "stopped" if master.leftover_receiver_state is ThreadState.STOPPED else "running"
    return Advice(
        f"the master {master.key} has a leftover, {state} replication channel to "
        f"{master.leftover_source}, as after a restore",
        "remove it with ",
        Command("reset-replica", master.key),
    )


def kept_channel_advice(master: Instance) -> Advice:
    """Describe a read-only successor's channel to the deposed master, or return nothing.

    Right after a promotion, a successor has that channel for a moment, but is writable or a standby.
    """
    if master.predecessor is None or not master.read_only or master.is_standby:
        return NO_ADVICE
    return Advice(
        f"the master {master.key} has a stopped replication channel to the deposed master "
        f"{master.predecessor.key}, which a restart can start",
        "unless you are failing back, remove it with ",
        Command("reset-replica", master.key),
    )
