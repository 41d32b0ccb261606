"""Plans for the binary logs of one server."""

from __future__ import annotations

from services.model.coordinates import BinlogCoordinates, IncomparableCoordinatesError
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.operations.control_subject import Subject, step
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import PurgeOptions

__all__ = ["flush", "note_on_purge", "purge", "why_no_log", "why_not_purge"]

_LATEST = "latest"


def why_no_log(subject: Subject) -> str:
    return "" if subject.instance.log_bin_enabled else "it has no binary log"


def flush(subject: Subject) -> tuple[Step, ...]:
    return (step(subject.instance, StepKind.FLUSH_LOGS, "rotate the binary log"),)


def why_not_purge(subject: Subject) -> str:
    """What a replica has not executed must stay, also if that replica was not seen."""
    reason = why_no_log(subject) or _why_no_file(subject)
    if reason or subject.force:
        return reason
    instance, first = subject.instance, _first_kept(subject)
    names = (instance.key, *instance.also_known_as)
    known = {one.key: one for one in subject.cluster if one.key != instance.key}
    for key in sorted({*instance.replicas, *(one.key for one in known.values() if _reads(one, names))}):
        reason = _why_needed(key, known.get(key), names, first)
        if reason:
            return (
                f"unsafe to purge the binary logs before {first.log_file}: {reason} (?force=true purges them)"
            )
    return ""


def purge(subject: Subject) -> tuple[Step, ...]:
    file = _first_kept(subject).log_file
    what = f"delete the binary logs before {file}"
    return (step(subject.instance, StepKind.PURGE_LOGS, what, options=PurgeOptions(file)),)


def note_on_purge(subject: Subject) -> tuple[str, ...]:
    if subject.force:
        return ("a replica that needs the purged logs will break (force)",)
    return ("all known replicas have applied the purged logs",)


def _first_kept(subject: Subject) -> BinlogCoordinates:
    latest = subject.instance.self_coordinates.log_file
    return BinlogCoordinates(latest if subject.argument == _LATEST else subject.argument, 0)


def _why_no_file(subject: Subject) -> str:
    try:
        exists = _first_kept(subject) <= subject.instance.self_coordinates
    except IncomparableCoordinatesError:
        exists = False
    return "" if exists else f"it has no binary log {subject.argument!r}"


def _sources(replica: Instance) -> list[tuple[InstanceKey, BinlogCoordinates]]:
    """Each server that it reads from, with the place up to which it has executed."""
    channels = [(one.master_key, one.exec_coordinates) for one in replica.channels]
    return [(replica.master_key, replica.exec_coordinates), *channels]


def _is_named(source: InstanceKey, names: tuple[InstanceKey, ...]) -> bool:
    """A detached replica still needs the logs: it goes on there once it is attached again."""
    return InstanceKey(source.hostname.lstrip("/"), source.port) in names


def _reads(replica: Instance, names: tuple[InstanceKey, ...]) -> bool:
    return any(_is_named(source, names) for source, _ in _sources(replica))


def _why_needed(
    key: InstanceKey, replica: Instance | None, names: tuple[InstanceKey, ...], first: BinlogCoordinates
) -> str:
    if replica is None or not replica.seen_at:
        return f"what its replica {key} has executed is not known, as it was never polled"
    places = [place for source, place in _sources(replica) if _is_named(source, names)]
    for place in places:
        try:
            if place >= first:
                continue
        except IncomparableCoordinatesError:
            pass
        return f"its replica {key} has only applied up to {place}"
    return "" if places else f"what its replica {key} has executed is not known"
