"""A planned operation for the dialog that asks for a confirmation: title, cost, way back, command."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operations.kinds import kind_of
from services.planning.operations.request import OperationRequest
from services.planning.plan import Plan
from services.planning.rejoin.rebuild import ACCEPTS_LOSS, REBUILD
from services.views.servers import queued_transactions
from services.views.words import Names, many, span

__all__ = ["PlanInWords", "in_words"]


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanInWords:
    title: str
    verb: str
    """On the button."""
    is_destructive: bool
    cost: str
    undo: str
    command: str
    """The same on a terminal."""


@dataclass(frozen=True, slots=True)
class _Words:
    """``{one}`` is the server that it is about, ``{other}`` the second one."""

    title: str
    verb: str
    cost: str = "Writes continue."
    destroys: bool = False


_MOVE = "Writes continue. The replica keeps serving reads, with a brief lag."
_MOVES = "Writes continue. The replicas move in parallel and keep serving reads."
_WORDS: Mapping[str, _Words] = {
    "relocate": _Words("Move {one} to replicate from {other}", "Move", _MOVE),
    "repoint": _Words("Reconnect {one} to {other}", "Reconnect", _MOVE),
    "move-up": _Words("Move {one} up by one level", "Move", _MOVE),
    "move-below": _Words("Move {one} to replicate from {other}", "Move", _MOVE),
    "relocate-replicas": _Words("Move {many} of {one} to replicate from {other}", "Move", _MOVES),
    "move-up-replicas": _Words("Move {many} of {one} up by one level", "Move", _MOVES),
    "repoint-replicas": _Words("Reconnect {many} of {one}", "Reconnect", _MOVES),
    "regroup-replicas": _Words("Make {new} the source of the other replicas", "Regroup", _MOVES),
    "take-siblings": _Words("Make {one} the source of its siblings", "Move", _MOVES),
    "take-master": _Words("Swap {one} with its source", "Swap", _MOVE),
    "make-local-master": _Words("Replace the source of {one} with {one}", "Move", _MOVES),
    "make-co-master": _Words("Make {one} a co-master", "Make co-masters", "Writes continue."),
    "rejoin": _Words("Rejoin the old master {one} as a replica", "Rejoin", "Writes continue."),
    "rebuild": _Words(
        "Rebuild {one} from {new}",
        "Delete its data and rebuild",
        "Writes continue. {one} is unavailable until the copy is complete.",
        True,
    ),
    "start-replica": _Words("Start replication on {one}", "Start", "{queued}"),
    "stop-replica": _Words(
        "Stop replication on {one}", "Stop", "It falls behind from now on. It keeps what it has received."
    ),
    "stop-replica-nice": _Words(
        "Stop replication on {one} after applying its relay log", "Stop", "It falls behind from now on."
    ),
    "restart-replica": _Words("Restart replication on {one}", "Restart"),
    "reset-replica": _Words(
        "Reset replication on {one}",
        "Reset",
        "It leaves the cluster and keeps its data.",
        True,
    ),
    "detach-replica": _Words(
        "Detach {one} from its source", "Detach", "It falls behind until it is attached."
    ),
    "reattach-replica": _Words("Attach {one} to its source again", "Attach"),
    "delay-replication": _Words("Delay replication on {one}", "Delay", "It becomes a delayed replica."),
    "skip-query": _Words(
        "Skip one transaction on {one}",
        "Skip it",
        "The replica continues without this transaction. Its data then differs from the master's.",
        True,
    ),
    "gtid-errant-reset-master": _Words(
        "Remove the errant GTIDs of {one}",
        "Remove them",
        "Its binary logs are deleted. What these transactions changed stays in its data.",
        True,
    ),
    "gtid-errant-inject-empty": _Words(
        "Inject empty transactions for the errant GTIDs of {one}",
        "Inject them",
        "Empty transactions are written to the master. What they changed stays there.",
    ),
    "purge-binary-logs": _Words(
        "Delete old binary logs of {one}", "Delete them", "Replicas that still need them will break.", True
    ),
    "flush-binary-logs": _Words("Rotate the binary log on {one}", "Rotate"),
    "kill-query": _Words("Kill a query on {one}", "Kill it", "Its client gets an error.", True),
    "set-read-only": _Words("Make {one} read-only", "Make it read-only", "{closing}"),
    "set-writeable": _Words(
        "Make {one} writable",
        "Make it writable",
        "{opening}",
        True,
    ),
}
_ALIASES = {"relocate-below": "relocate", "move-equivalent": "relocate", "move-below-gtid": "relocate"}
_TAKEOVER = _Words("Make {new} the master", "Switch master", "")


def in_words(
    request: OperationRequest, plan: Plan, servers: Mapping[InstanceKey, Instance], name: Names
) -> PlanInWords:
    words = _WORDS.get(_ALIASES.get(plan.name, plan.name))
    is_takeover = kind_of(plan.name).is_takeover
    if is_takeover:
        words = _TAKEOVER
    subject = servers.get(plan.subject)
    one, new = name(plan.subject), name(plan.successor)
    moved = many(len({step.instance for step in plan.steps}), "replica")
    if words is None:
        words = _Words(plan.name.replace("-", " ").capitalize() + " of {one}", "Run")
    texts = {
        "one": one,
        "other": name(request.other),
        "new": new,
        "many": moved,
        "queued": _queued(subject),
        "closing": _closing(subject, one),
        "opening": _opening(subject, one),
    }
    if is_takeover:
        cost, destroys = _cost_of_takeover(plan, servers, one, request.force)
    else:
        cost, destroys = words.cost.format_map(texts), words.destroys
    return PlanInWords(
        title=words.title.format_map(texts),
        verb="Force it, losing writes" if request.force and is_takeover else words.verb,
        is_destructive=destroys,
        cost=cost,
        undo=_undo(plan, one),
        command=_command(request, plan),
    )


def _cost_of_takeover(
    plan: Plan, servers: Mapping[InstanceKey, Instance], old: str, force: bool
) -> tuple[str, bool]:
    if plan.loss:
        return f"At least {many(plan.loss, 'transaction')} of {old} will be lost, possibly more.", True
    if plan.loss is not None:
        return f"Transactions held only by {old} or other unreachable servers will be lost.", True
    if force or kind_of(plan.name).is_forced_takeover:
        return f"{old} is set read-only, and client connections that block this are killed.", True
    new = servers.get(plan.successor)
    lag = (new.replication_lag_seconds or 0) if new is not None else 0
    first = f"It has to catch up first: {span(lag)}. " if lag > 1 else ""
    return f"{first}No writes for a moment, usually less than a second. Nothing is lost.", False


def _queued(server: Instance | None) -> str:
    queued = queued_transactions(server) if server is not None else None
    return f"It has {many(queued, 'transaction')} to execute." if queued else "It catches up."


def _closing(server: Instance | None, one: str) -> str:
    if server is not None and not server.is_replica and not server.read_only:
        return f"{one} is the master: all writes will fail."
    return "Clients can no longer write to it."


def _opening(server: Instance | None, one: str) -> str:
    if server is not None and server.is_replica:
        return (
            f"Clients could then write to {one}, which is a replica. Such writes exist nowhere else and keep "
            "it from being promoted."
        )
    return f"Clients can write to {one} from then on."


def _undo(plan: Plan, one: str) -> str:
    if plan.switch is not None:
        return (
            f"If it fails before the switch, {one} stays the master. After the switch it is always completed."
        )
    if plan.name == REBUILD:
        return f"Once the copy has begun, the data of {one} cannot be restored."
    undone = [step for step in plan.steps if step.undo]
    if not undone:
        return ""
    if len(plan.steps) == 1:
        return f"If it fails: {undone[0].undo}."
    return "If a server fails to move, only that server is rolled back."


def _command(request: OperationRequest, plan: Plan) -> str:
    other = request.other if request.other != NO_KEY else NO_KEY
    if kind_of(plan.name).is_takeover:
        other = plan.successor
    to = f" -d {other}" if other.names_a_server else ""
    flag = ""
    if plan.name == REBUILD:
        flag = " --confirm --accept-loss" if request.argument == ACCEPTS_LOSS else " --confirm"
    elif request.force:
        flag = " --accept-loss" if kind_of(plan.name).is_forced_takeover else " --force"
    return f"orchestray -c {plan.name} -i {request.key}{to}{flag}"
