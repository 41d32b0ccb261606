"""Routes for planned changes to running servers: takeovers, replica moves and replication control.

With ``?dry-run=true``, each route returns its plan and changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any, Union

from starlette.responses import Response

from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Enveloped, Parameter, list_of
from api.routes.routing import change_router, route
from api.wire.codecs import COORDINATES, key_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import InstanceCoordinates, Key, Takeover
from api.wire.operations import Plan, plan_to_wire
from api.wire.recoveries import recovery_to_wire
from services.analysis.families import family_of
from services.model.advice import Command
from services.model.coordinates import BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.request_errors import LoginRefusedError
from services.model.topology.equivalent_places import equivalent_coordinates
from services.model.topology.tree import Cluster
from services.mysql.privileges import PASSWORD_PLACEHOLDER, new_server_statements
from services.planning.operations.control import CONTROLS
from services.planning.operations.kinds import TAKEOVERS, kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.operations.retirement import RETIRE
from services.planning.operations.routine_checks import why_unsupported
from services.planning.operations.takeover import ACCEPT_LOSS, END_TRANSACTIONS
from services.planning.rejoin.rebuild import ACCEPTS_LOSS, REBUILD
from services.planning.rejoin.rewind import REWIND
from services.planning.step_kinds import MOVING
from services.policies.polling import login
from services.routine.draining import retire
from services.views.overview import build_short_names
from services.views.plans import describe_for_dialog

changes = change_router()

_ONE, _PAIR = ":host/:port", ":host/:port/:below_host/:below_port"
_SIBLING = ":host/:port/:sibling_host/:sibling_port"
_DRY_RUN = {
    "dry-run": Parameter("true: return the plan without executing it"),
    "plan": Parameter("Id of a plan from a dry run: the request is refused if the plan has changed"),
}
_FORCE = {
    "force": Parameter(
        "true: run even if a replica needs the purged logs, semi-sync would block commits, or the source of "
        "a standby is writable or ahead"
    )
}
_PATTERN = {"pattern": Parameter("regular expression: include only replicas whose host:port matches")}

_Reply = Callable[[Call, OperationRequest, OperationResult], Response]


def _aliases(name: str) -> tuple[str, ...]:
    """Return an operation's name and its alternative name, if it has one."""
    if "semi-sync" in name:
        old = name.replace("master", "source")
    else:
        old = name.replace("replica", "slave").replace("take-", "enslave-")
    return tuple(dict.fromkeys((name, old)))


async def _run_operation(call: Call, request: OperationRequest, reply: _Reply) -> Response:
    dry_run = call.flag("dry-run")
    request = replace(request, plan="" if dry_run else call.query("plan"))
    operate = partial(retire, call.node) if request.name == RETIRE else call.node.operate
    result = await operate(request, dry_run=dry_run)
    if not dry_run:
        return reply(call, request, result)
    plan = result.plan
    words = describe_for_dialog(request, plan, call.topology.instances, build_short_names(call.node))
    return call.ok(f"{request}: {len(plan.steps)} steps, none executed (dry run)", plan_to_wire(plan, words))


def _instance_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """Respond with the current state of the operation's target server."""
    steps = {step.instance for step in result.plan.steps}
    if result.failures and steps <= dict(result.failures).keys():
        return call.error(_format_failures(result))
    target = next(server for server in result.instances if server.key == request.key)
    return call.ok(f"{request.name}: {request.key} done{_warning_suffix(result)}", call.wire(target))


def _replicas_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """Respond with the moved replicas' current state. As in orchestrator, partial failure is not an error."""
    failed = dict(result.failures)
    moved = _moved_keys(result) - failed.keys()
    if failed and not moved:
        return call.error(_format_failures(result))
    message = f"{request.name}: {len(moved)} replicas moved, {len(failed)} failed{_warning_suffix(result)}"
    return call.ok(message, [call.wire(replica) for replica in result.instances if replica.key in moved])


def _new_source_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """Respond with the replicas' new source. As in orchestrator, any failed replica makes it an error."""
    if result.failures:
        return call.error(_format_failures(result))
    return call.ok(f"{request.name}: {len(_moved_keys(result))} replicas moved", key_to_wire(request.other))


def _regroup_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """Respond with the replica that became the source of its siblings."""
    plan, lost = result.plan, len(result.failures)
    followers = len(_moved_keys(result)) + len(plan.left_out) - lost
    message = f"promoted replica: {plan.successor}, lost: {lost}, trivial: {followers}, pseudo-gtid: 0"
    if result.failures:
        message += f": {_format_failures(result)}"
    return call.ok(message, key_to_wire(plan.successor))


def _moved_keys(result: OperationResult) -> set[InstanceKey]:
    return {step.instance for step in result.plan.steps if step.kind in MOVING}


def _format_failures(result: OperationResult) -> str:
    return "; ".join(f"{key}: {reason}" for key, reason in result.failures)


def _progress_hint(uid: str) -> str:
    return "progress: " + Command("operation", options=f"--uid {uid}").line


def _warning_suffix(result: OperationResult) -> str:
    """Return the warning suffix for a message. The client prints the text after ``warning:`` as an error."""
    text = "; ".join(filter(None, (_format_failures(result), result.plan.warning)))
    return f"; warning: {text}" if text else ""


def _delay_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    if request.key in dict(result.failures):
        return call.error(_format_failures(result))
    return call.ok(f"Replication delayed by {request.argument}s on {request.key}", int(request.argument))


def _inject_empty_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    (step,) = result.plan.steps
    target = next((server for server in result.instances if server.key == request.key), None)
    number = GtidSet.parse(step.gtid_set).count
    message = (
        f"Have injected {number} transactions on cluster master {step.instance}{_warning_suffix(result)}"
    )
    return call.ok(message, call.wire(target) if target else None)


_ARGUMENTS = ("seconds", "log_file", "process")
"""The path parameters that are passed to an operation as its argument."""


def _add_route(name: str, path: str, reply: _Reply, type_: Any, what: str, *, pattern: bool = False) -> None:
    forcible = kind_of(name).accepts_force

    async def handler(call: ToCall) -> Response:
        key = call.key(call.param("host"), call.param("port"))
        other = call.optional_key("below") or call.optional_key("sibling") or NO_KEY
        argument = call.query("pattern") if pattern else "".join(map(call.param, _ARGUMENTS))
        force = forcible and call.flag("force")
        request = OperationRequest(
            name=name, key=key, other=other, argument=argument, force=force, by=call.owner
        )
        return await _run_operation(call, request, reply)

    handler.__doc__ = f"{what}."
    query = {**_DRY_RUN, **(_PATTERN if pattern else {}), **(_FORCE if forcible else {})}
    reply_type = Enveloped(Union[type_, Plan])  # noqa: UP007 - the types are created at run time
    route(changes, *(f"{alias}/{path}" for alias in _aliases(name)), reply=reply_type, query=query)(handler)


_WITH_ARGUMENT = {"purge-binary-logs": "log_file", "kill-query": "process"}
for _name, _control in CONTROLS.items():
    if _name == "delay-replication":
        _add_route(_name, f"{_ONE}/:seconds", _delay_reply, int, _control.what)
    else:
        _path = f"{_ONE}/:{_WITH_ARGUMENT[_name]}" if _name in _WITH_ARGUMENT else _ONE
        _reply = _inject_empty_reply if _name == "gtid-errant-inject-empty" else _instance_reply
        _add_route(_name, _path, _reply, INSTANCE_TYPE, _control.what)

_INSTANCES = list_of(INSTANCE_TYPE)
for _name, _path, _reply, _type, _title in (
    ("relocate", _PAIR, _instance_reply, INSTANCE_TYPE, "Move an instance to another source"),
    ("relocate-below", _PAIR, _instance_reply, INSTANCE_TYPE, "Move an instance to another source"),
    ("repoint", _PAIR, _instance_reply, INSTANCE_TYPE, "Reconnect a replica to its source"),
    ("move-up", _ONE, _instance_reply, INSTANCE_TYPE, "Move a replica up to its source's source"),
    ("move-below", _SIBLING, _instance_reply, INSTANCE_TYPE, "Make an instance a replica of its sibling"),
    ("move-below-gtid", _PAIR, _instance_reply, INSTANCE_TYPE, "Move a replica to another source by GTID"),
    ("move-equivalent", _PAIR, _instance_reply, INSTANCE_TYPE, "Move an instance to another source"),
    ("rejoin", _ONE, _instance_reply, INSTANCE_TYPE, "Rejoin a deposed master or a lost replica"),
    ("make-co-master", _ONE, _instance_reply, INSTANCE_TYPE, "Make a replica a co-master with its source"),
    (
        "make-local-master", _ONE, _instance_reply, INSTANCE_TYPE,
        "Make a replica the source of its siblings, and move it up to its source's source",
    ),
    ("regroup-replicas", _ONE, _regroup_reply, Key, "Make one replica the source of its siblings"),
    ("regroup-replicas-gtid", _ONE, _regroup_reply, Key, "Regroup replicas under one of them by GTID"),
    ("take-siblings", _ONE, _instance_reply, INSTANCE_TYPE, "Make an instance the source of its siblings"),
    ("take-master", _ONE, _instance_reply, INSTANCE_TYPE, "Swap a replica with its source"),
    ("relocate-replicas", _PAIR, _replicas_reply, _INSTANCES, "Move all replicas to another source"),
    ("repoint-replicas", _ONE, _replicas_reply, _INSTANCES, "Reconnect all replicas of an instance"),
    ("move-up-replicas", _ONE, _replicas_reply, _INSTANCES, "Move an instance's replicas up to its source"),
    ("move-replicas-gtid", _PAIR, _new_source_reply, Key, "Move all replicas to another source by GTID"),
):  # fmt: skip
    _add_route(_name, _path, _reply, _type, _title, pattern="replicas" in _name and "regroup" not in _name)


@route(
    changes, "master-equivalent/:host/:port/:log_file/:log_pos", reply=Enveloped(list_of(InstanceCoordinates))
)
async def master_equivalent(call: ToCall, host: str, port: str, log_file: str, log_pos: str) -> Response:
    """List the equivalent coordinates in other servers' binary logs, as derived from stopped replicas."""
    position = BinlogCoordinates(log_file, call.number(log_pos, "a position"))
    matches = equivalent_coordinates(call.topology.instances.values(), (call.key(host, port), position))
    details = [{"Key": key_to_wire(key), "Coordinates": COORDINATES.encode(at)} for key, at in matches]
    return call.ok(f"Found {len(matches)} equivalent coordinates", details)


def _rebuild_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    assert result.recovery is not None
    uid = result.recovery.uid
    caveat = f", although {result.plan.warning}" if result.plan.warning else ""
    message = f"rebuilding {request.key} from {result.plan.successor}{caveat}; {_progress_hint(uid)}"
    return call.ok(message, uid)


@route(
    changes,
    f"{REBUILD}/{_ONE}",
    f"{REBUILD}/{_ONE}/:donor_host/:donor_port",
    reply=Enveloped(Union[str, Plan]),  # noqa: UP007
    query={
        **_DRY_RUN,
        "cluster": Parameter("the alias, name or a member of the cluster that a new server is added to"),
        "confirm": Parameter("true: delete all data on the server"),
        "accept-loss": Parameter("true: proceed even if data cannot be saved, or the copy may be incomplete"),
    },
)
async def rebuild(call: ToCall) -> Response:
    """Start rebuilding a server as a replica from a donor's data, and return the operation's UID."""
    key, host = call.key(call.param("host"), call.param("port")), call.param("donor_host")
    donor = call.key(host, call.param("donor_port")) if host else NO_KEY
    cluster = _cluster_to_join(call, donor)
    known = call.topology.instances.get(key)
    is_unread = known is None or known.last_check_outcome is CheckOutcome.DENIED
    if is_unread and (host or cluster is not None):
        try:
            key = server.key if (server := await call.node.discover(key)) is not None else key
        except LoginRefusedError as error:
            if cluster is None or cluster.master_key not in call.topology.instances:
                raise
            return _account_reply(call, key, call.topology.instances[cluster.master_key], error)
    request = OperationRequest(
        name=REBUILD,
        key=key,
        other=donor,
        force=call.flag("confirm"),
        argument=ACCEPTS_LOSS if call.flag("accept-loss") else "",
        cluster_id=cluster.id if cluster is not None and call.query("cluster") else "",
        by=call.owner,
    )
    return await _run_operation(call, request, _rebuild_reply)


def _rewind_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    assert result.recovery is not None
    uid, caveat = result.recovery.uid, f", although {result.plan.warning}" if result.plan.warning else ""
    return call.ok(f"rewinding {request.key}{caveat}; {_progress_hint(uid)}", uid)


@route(
    changes,
    f"{REWIND}/{_ONE}",
    reply=Enveloped(Union[str, Plan]),  # noqa: UP007
    query={
        **_DRY_RUN,
        "confirm": Parameter("true: undo the transactions, and delete the binary logs"),
        "accept-loss": Parameter("true: proceed even if the transactions cannot be saved"),
    },
)
async def rewind(call: ToCall, host: str, port: str) -> Response:
    """Start undoing an old master's extra transactions and rejoining it, and return the operation's UID."""
    request = OperationRequest(
        name=REWIND,
        key=call.key(host, port),
        force=call.flag("confirm"),
        argument=ACCEPTS_LOSS if call.flag("accept-loss") else "",
        by=call.owner,
    )
    return await _run_operation(call, request, _rewind_reply)


def _cluster_to_join(call: Call, donor: InstanceKey) -> Cluster | None:
    if not (hint := call.query("cluster")):
        return call.topology.cluster_of(donor)
    cluster = family_of(call.topology, call.cluster(hint).master_key).cluster
    if reason := why_unsupported("adding a server", call.topology.instances_of(cluster)):
        raise BadRequestError(reason)
    return cluster


def _account_reply(call: Call, key: InstanceKey, master: Instance, error: LoginRefusedError) -> Response:
    """Refuse a rebuild with the SQL that creates orchestray's account on the new server."""
    statements = new_server_statements(master.version, login(call.settings).account_for(key).user)
    message = (
        f"{error}. If it is a new server, run these statements there as an administrator, with the "
        f"password of that account in place of {PASSWORD_PLACEHOLDER}, and repeat the command"
    )
    return call.error(message, {"Statements": statements})


def _retire_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    return call.ok(f"{request.key} is retired{_warning_suffix(result)}", key_to_wire(request.key))


@route(changes, f"{RETIRE}/{_ONE}", reply=Enveloped(Union[Key, Plan]), query=_DRY_RUN)  # noqa: UP007
async def retire_server(call: ToCall, host: str, port: str) -> Response:
    """Remove a replica or an old master for good: drain it, end its replication, and forget it."""
    request = OperationRequest(name=RETIRE, key=call.server(host, port).key, by=call.owner)
    return await _run_operation(call, request, _retire_reply)


# takeovers


def _takeover_reply(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    assert result.recovery is not None
    message = f"{request.name}: {result.plan.successor} replaced {request.key}{_warning_suffix(result)}"
    if result.error:
        message = f"{request.name}: {result.plan.successor} replaced {request.key}, but {result.error}"
    has_failed = result.error or result.plan.successor in dict(result.failures)
    details = dict(recovery_to_wire(result.recovery))
    if result.old_master_clients:
        details["OldMasterClients"] = result.old_master_clients
    return (call.error if has_failed else call.ok)(message, details)


async def _run_takeover(call: Call, name: str, cluster: Cluster) -> Response:
    designated = call.optional_key("designated") or NO_KEY
    if not cluster.master_key.is_server_address:
        raise BadRequestError(f"No masters found for cluster {cluster.name}")
    request = OperationRequest(
        name=name,
        key=cluster.master_key,
        other=designated,
        argument=END_TRANSACTIONS if call.flag(END_TRANSACTIONS) else "",
        force=call.flag(ACCEPT_LOSS if kind_of(name).is_forced_takeover else "force"),
        by=call.owner,
    )
    return await _run_operation(call, request, _takeover_reply)


def _takeover_handlers(name: str) -> tuple[Callable[[ToCall], Awaitable[Response]], ...]:
    async def by_hint(call: ToCall) -> Response:
        return await _run_takeover(call, name, call.cluster(call.param("hint")))

    async def by_server(call: ToCall) -> Response:
        return await _run_takeover(call, name, call.cluster_of(call.param("host"), call.param("port")))

    return by_hint, by_server


_DESIGNATED = "/:designated_host/:designated_port"
_PATH_SUFFIXES = {"force-master-failover": ("",), "force-master-takeover": (_DESIGNATED,)}
"""Path suffixes for takeovers that forbid or require a designated replica. For the others it is optional."""
_KILL_PARAM = {END_TRANSACTIONS: Parameter("true: kill the connections that block the takeover")}
_LOSS_PARAM = {ACCEPT_LOSS: Parameter("true: fail over a dead master even if transactions are lost")}
_UNLOCKED_PARAM = {
    "force": Parameter(
        "true: proceed even if HAProxy does not list the successor, or the old master cannot be locked"
    )
}
for _name in sorted(TAKEOVERS):
    for _handler, _path in zip(_takeover_handlers(_name), (":hint", _ONE), strict=True):
        _handler.__doc__ = "Promote a replica to replace the current master."
        _paths = tuple(f"{_name}/{_path}{suffix}" for suffix in _PATH_SUFFIXES.get(_name, ("", _DESIGNATED)))
        _type = Union[Takeover, Plan]  # noqa: UP007
        _query = {
            **_DRY_RUN,
            **_KILL_PARAM,
            **(_LOSS_PARAM if kind_of(_name).is_forced_takeover else _UNLOCKED_PARAM),
        }
        route(changes, *_paths, reply=Enveloped(_type), query=_query)(_handler)
