"""Describes a planned operation for the confirmation dialog: title, impact, rollback and CLI command."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from services.model.advice import Command
from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.planning.operations.kinds import kind_of
from services.planning.operations.request import OperationRequest
from services.planning.plan import Plan
from services.planning.rejoin.rebuild import ACCEPTS_LOSS, REBUILD
from services.planning.rejoin.rewind import REWIND
from services.views.servers import queued_transactions
from services.views.words import ShortNames, format_duration, pluralize


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanDescription:
    title: str
    verb: str
    """The label of the confirmation button."""
    is_destructive: bool
    cost: str
    undo: str
    command: str
    """The equivalent command line."""


@dataclass(frozen=True, slots=True)
class _DialogTexts:
    """The dialog texts of an operation. ``{one}`` is the target server, and ``{other}`` the second server."""

    title: str
    verb: str
    cost: str = "Writes continue."
    destroys: bool = False


_MOVE_ONE = "Writes continue. The replica keeps serving reads, with a brief lag."
_MOVE_MANY = "Writes continue. The replicas move in parallel and keep serving reads."
_DIALOGS: Mapping[str, _DialogTexts] = {
    "relocate": _DialogTexts("Move {one} to replicate from {other}", "Move", _MOVE_ONE),
    "repoint": _DialogTexts("Reconnect {one} to {other}", "Reconnect", _MOVE_ONE),
    "move-up": _DialogTexts("Move {one} up by one level", "Move", _MOVE_ONE),
    "move-below": _DialogTexts("Move {one} to replicate from {other}", "Move", _MOVE_ONE),
    "relocate-replicas": _DialogTexts("Move {many} of {one} to replicate from {other}", "Move", _MOVE_MANY),
    "move-up-replicas": _DialogTexts("Move {many} of {one} up by one level", "Move", _MOVE_MANY),
    "repoint-replicas": _DialogTexts("Reconnect {many} of {one}", "Reconnect", _MOVE_MANY),
    "regroup-replicas": _DialogTexts("Make {new} the source of the other replicas", "Regroup", _MOVE_MANY),
    "take-siblings": _DialogTexts("Make {one} the source of its siblings", "Move", _MOVE_MANY),
    "take-master": _DialogTexts("Swap {one} with its source", "Swap", _MOVE_ONE),
    "make-local-master": _DialogTexts("Replace the source of {one} with {one}", "Move", _MOVE_MANY),
    "make-co-master": _DialogTexts("Make {one} a co-master", "Make co-masters"),
    "rejoin": _DialogTexts("Rejoin the old master {one} as a replica", "Rejoin"),
    "rebuild": _DialogTexts(
        "Rebuild {one} from {new}",
        "Delete its data and rebuild",
        "Writes continue. {one} is unavailable until the copy is complete.",
        True,
    ),
    "rewind": _DialogTexts(
        "Rewind the old master {one}",
        "Undo its transactions and rejoin",
        "Writes continue. The binary logs of {one} are deleted.",
        True,
    ),
    "retire": _DialogTexts("Retire {one}", "Retire"),
    "start-replica": _DialogTexts("Start replication on {one}", "Start", "{queued}"),
    "stop-replica": _DialogTexts(
        "Stop replication on {one}", "Stop", "It will fall behind, but keeps its relay log."
    ),
    "stop-replica-nice": _DialogTexts(
        "Stop replication on {one} after applying its relay log", "Stop", "It will fall behind."
    ),
    "restart-replica": _DialogTexts("Restart replication on {one}", "Restart"),
    "reset-replica": _DialogTexts(
        "Reset replication on {one}", "Reset", "It leaves the cluster and keeps its data.", True
    ),
    "detach-replica": _DialogTexts(
        "Detach {one} from its source", "Detach", "It falls behind until reattached."
    ),
    "reattach-replica": _DialogTexts("Attach {one} to its source again", "Attach"),
    "delay-replication": _DialogTexts("Delay replication on {one}", "Delay", "It becomes a delayed replica."),
    "skip-query": _DialogTexts(
        "Skip one transaction on {one}",
        "Skip it",
        "The replica continues without this transaction. Its data then differs from the master's.",
        True,
    ),
    "gtid-errant-reset-master": _DialogTexts(
        "Remove the errant GTIDs of {one}",
        "Remove them",
        "Its binary logs are deleted. The changes made by the errant transactions remain in its data.",
        True,
    ),
    "gtid-errant-inject-empty": _DialogTexts(
        "Inject empty transactions for the errant GTIDs of {one}",
        "Inject them",
        "Empty transactions are written to the master. The errant changes remain on the replica.",
    ),
    "purge-binary-logs": _DialogTexts(
        "Delete old binary logs of {one}", "Delete them", "Replicas that still need them will break.", True
    ),
    "flush-binary-logs": _DialogTexts("Rotate the binary log on {one}", "Rotate"),
    "kill-query": _DialogTexts("Kill a query on {one}", "Kill it", "Its client gets an error.", True),
    "set-read-only": _DialogTexts("Make {one} read-only", "Make it read-only", "{closing}"),
    "set-writeable": _DialogTexts("Make {one} writable", "Make it writable", "{opening}", True),
}
_ALIASES = {"relocate-below": "relocate", "move-equivalent": "relocate", "move-below-gtid": "relocate"}
_TAKEOVER = _DialogTexts("Make {new} the master", "Switch master", "")


def describe_for_dialog(
    request: OperationRequest, plan: Plan, servers: Mapping[InstanceKey, Instance], name: ShortNames
) -> PlanDescription:
    is_takeover = kind_of(plan.name).is_takeover
    words = _TAKEOVER if is_takeover else _DIALOGS.get(_ALIASES.get(plan.name, plan.name))
    subject = servers.get(plan.subject)
    target, new = name(plan.subject), name(plan.successor)
    if words is None:
        words = _DialogTexts(plan.name.replace("-", " ").capitalize() + " of {one}", "Run")
    texts = {
        "one": target,
        "other": name(request.other),
        "new": new,
        "many": pluralize(len({step.instance for step in plan.steps}), "replica"),
        "queued": _backlog_text(subject),
        "closing": _read_only_impact(subject, target),
        "opening": _writable_impact(subject, target),
    }
    if is_takeover:
        cost, destroys = _takeover_impact(plan, servers, target, request.force)
    else:
        cost, destroys = words.cost.format_map(texts), words.destroys
    return PlanDescription(
        title=words.title.format_map(texts),
        verb="Force it, losing writes" if request.force and is_takeover else words.verb,
        is_destructive=destroys,
        cost=cost,
        undo=_rollback_text(plan, target),
        command=_cli_command(request, plan),
    )


def _takeover_impact(
    plan: Plan, servers: Mapping[InstanceKey, Instance], old: str, force: bool
) -> tuple[str, bool]:
    if plan.loss:
        return f"At least {pluralize(plan.loss, 'transaction')} of {old} will be lost, possibly more.", True
    if plan.loss is not None:
        return f"Transactions held only by {old} or other unreachable servers will be lost.", True
    if kind_of(plan.name).is_forced_takeover:
        return f"{old} is set read-only, and client connections that block this are killed.", True
    if force:
        return (
            f"If {old} cannot be locked, what privileged accounts write there after the switch is lost.",
            True,
        )
    new = servers.get(plan.successor)
    lag = (new.replication_lag_seconds or 0) if new is not None else 0
    first = f"It has to catch up first: {format_duration(lag)}. " if lag > 1 else ""
    return f"{first}Writes pause briefly, usually for less than a second. Nothing is lost.", False


def _backlog_text(server: Instance | None) -> str:
    queued = queued_transactions(server) if server is not None else None
    return f"It has {pluralize(queued, 'transaction')} to apply." if queued else "It will catch up."


def _read_only_impact(server: Instance | None, name: str) -> str:
    if server is not None and not server.is_replica and not server.read_only:
        return f"{name} is the master: all writes will fail."
    return "Clients can no longer write to it."


def _writable_impact(server: Instance | None, name: str) -> str:
    if server is not None and server.is_replica:
        return (
            f"{name} is a replica. Client writes to it would be errant transactions, which prevent its "
            "promotion."
        )
    return f"Clients can write to {name} from then on."


def _rollback_text(plan: Plan, name: str) -> str:
    if plan.switch is not None:
        return f"On failure before the switch, {name} stays the master. After the switch it always completes."
    if plan.name == REBUILD:
        return f"Once the copy has begun, the data of {name} cannot be restored."
    if plan.name == REWIND:
        return f"If it fails after the undo has begun, {name} needs a rebuild."
    undone = [step for step in plan.steps if step.undo]
    if not undone:
        return ""
    if len(plan.steps) == 1:
        return f"If it fails: {undone[0].undo}."
    return "If a server fails to move, only that server is rolled back."


def _cli_command(request: OperationRequest, plan: Plan) -> str:
    other = plan.successor if kind_of(plan.name).is_takeover else request.other
    flag = ""
    if plan.name in (REBUILD, REWIND):
        flag = "--confirm --accept-loss" if request.argument == ACCEPTS_LOSS else "--confirm"
    elif request.force:
        flag = "--accept-loss" if kind_of(plan.name).is_forced_takeover else "--force"
    return Command(plan.name, request.key, flag, other if other.is_server_address else NO_KEY).line
