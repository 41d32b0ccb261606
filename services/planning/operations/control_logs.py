"""Plans the rotation and purging of a server's binary logs."""

from __future__ import annotations

from services.model.coordinates import BinlogCoordinates, IncomparableCoordinatesError
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.control_subject import Subject, step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import PurgeOptions

_LATEST = "latest"


def why_no_binary_log(subject: Subject) -> str:
    return "" if subject.instance.log_bin_enabled else "binary logging is disabled"


def flush(subject: Subject) -> tuple[Step, ...]:
    return (step(subject.instance, StepKind.FLUSH_LOGS, "rotate the binary log"),)


def why_not_purge(subject: Subject) -> str:
    """Return why purging is unsafe. A replica that was never polled is assumed to need the logs."""
    reason = why_no_binary_log(subject) or _why_log_missing(subject)
    if reason or subject.force:
        return reason
    instance, first = subject.instance, _first_log_to_keep(subject)
    names = (instance.key, *instance.also_known_as)
    known = {peer.key: peer for peer in subject.cluster if peer.key != instance.key}
    registered = {InstanceKey(row.hostname, row.port) for row in instance.registered_replicas}
    readers = registered.intersection(instance.binlog_readers)  # they need the logs too
    for key in sorted(
        {*instance.replicas, *readers, *(peer.key for peer in known.values() if _is_replica_of(peer, names))}
    ):
        reason = _why_replica_needs_logs(key, known.get(key), names, first)
        if reason:
            return (
                f"unsafe to purge the binary logs before {first.log_file}: {reason} (?force=true purges them)"
            )
    return ""


def purge(subject: Subject) -> tuple[Step, ...]:
    file = _first_log_to_keep(subject).log_file
    what = f"delete the binary logs before {file}"
    return (step(subject.instance, StepKind.PURGE_LOGS, what, options=PurgeOptions(file)),)


def purge_notes(subject: Subject) -> tuple[str, ...]:
    if subject.force:
        return ("a replica that needs the purged logs will break (force)",)
    return ("all known replicas have applied the purged logs",)


def _first_log_to_keep(subject: Subject) -> BinlogCoordinates:
    latest = subject.instance.self_coordinates.log_file
    return BinlogCoordinates(latest if subject.argument == _LATEST else subject.argument, 0)


def _why_log_missing(subject: Subject) -> str:
    try:
        exists = _first_log_to_keep(subject) <= subject.instance.self_coordinates
    except IncomparableCoordinatesError:
        exists = False
    return "" if exists else f"it has no binary log {subject.argument!r}"


def _source_positions(replica: Instance) -> list[tuple[InstanceKey, BinlogCoordinates]]:
    channels = [(channel.master_key, channel.exec_coordinates) for channel in replica.channels]
    return [(replica.master_key, replica.exec_coordinates), *channels]


def _source_is_in(source: InstanceKey, names: tuple[InstanceKey, ...]) -> bool:
    """Return whether the source is one of ``names``, even if detached, as a reattach needs the logs."""
    return InstanceKey(source.hostname.lstrip("/"), source.port) in names


def _is_replica_of(replica: Instance, names: tuple[InstanceKey, ...]) -> bool:
    return any(_source_is_in(source, names) for source, _ in _source_positions(replica))


def _why_replica_needs_logs(
    key: InstanceKey, replica: Instance | None, names: tuple[InstanceKey, ...], first: BinlogCoordinates
) -> str:
    if replica is None or not replica.seen_at:
        return f"the position of its replica {key} is unknown, because that replica was never polled"
    positions = [position for source, position in _source_positions(replica) if _source_is_in(source, names)]
    for position in positions:
        try:
            if position >= first:
                continue
        except IncomparableCoordinatesError:
            pass
        return f"its replica {key} has only applied up to {position}"
    return "" if positions else f"the position of its replica {key} is unknown"
