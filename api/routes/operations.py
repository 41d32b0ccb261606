"""Routes that change servers which work: takeovers, moves of replicas, control of replication.

With ``?dry-run=true`` each answers with its plan and changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Union

from starlette.responses import Response

from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Enveloped, Parameter, list_of
from api.routes.routing import changing_router, route
from api.wire.codecs import COORDINATES, key_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import InstanceCoordinates, Key, TopologyRecovery
from api.wire.operations import Plan, plan_to_wire
from api.wire.recoveries import recovery_to_wire
from services.model.coordinates import BinlogCoordinates
from services.model.gtid import GtidSet
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.equivalent_places import equivalent_places
from services.model.topology.tree import Cluster
from services.planning.operations.control import CONTROLS
from services.planning.operations.kinds import TAKEOVERS, kind_of
from services.planning.operations.request import OperationRequest
from services.planning.operations.result import OperationResult
from services.planning.operations.takeover import ACCEPT_LOSS, END_TRANSACTIONS
from services.planning.rejoin.rebuild import ACCEPTS_LOSS, REBUILD
from services.planning.step_kinds import MOVING
from services.views.overview import names_of
from services.views.plans import in_words

__all__ = ["changes"]

changes = changing_router()

_ONE, _PAIR = ":host/:port", ":host/:port/:below_host/:below_port"
_SIBLING = ":host/:port/:sibling_host/:sibling_port"
_DRY_RUN = {
    "dry-run": Parameter("true: return the plan, and change nothing"),
    "plan": Parameter("Id of a plan: refuse if what would be done now is something else"),
}
_FORCE = {
    "force": Parameter("true: even if a replica needs the purged logs, or commits would wait for semi-sync")
}
_PATTERN = {"pattern": Parameter("regular expression: only replicas whose host:port it matches")}

_Reply = Callable[[Call, OperationRequest, OperationResult], Response]


def _named(name: str) -> tuple[str, ...]:
    """With its other name, if it has one."""
    if "semi-sync" in name:
        old = name.replace("master", "source")
    else:
        old = name.replace("replica", "slave").replace("take-", "enslave-")
    return tuple(dict.fromkeys((name, old)))


async def _operate(call: Call, request: OperationRequest, reply: _Reply) -> Response:
    dry_run = call.query("dry-run") == "true"
    request = replace(request, plan="" if dry_run else call.query("plan"))
    result = await call.node.operate(request, dry_run=dry_run)
    if not dry_run:
        return reply(call, request, result)
    plan = result.plan
    words = in_words(request, plan, call.topology.instances, names_of(call.node))
    return call.ok(f"{request}: {len(plan.steps)} steps, none of them done", plan_to_wire(plan, words))


def _instance(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """The server that it was about, as it is now."""
    steps = {step.instance for step in result.plan.steps}
    if result.failures and steps <= dict(result.failures).keys():
        return call.error(_failures(result))
    found = next(one for one in result.instances if one.key == request.key)
    return call.ok(f"{request.name}: {request.key} done{_warning(result)}", call.wire(found))


def _replicas(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """The replicas that were moved, as they are now. Some that failed are no error, as in orchestrator."""
    failed = dict(result.failures)
    moved = _moved(result) - failed.keys()
    if failed and not moved:
        return call.error(_failures(result))
    message = f"{request.name}: {len(moved)} replicas moved, {len(failed)} failed{_warning(result)}"
    return call.ok(message, [call.wire(one) for one in result.instances if one.key in moved])


def _destination(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """The server that the replicas are below now. One that failed is an error, as in orchestrator."""
    if result.failures:
        return call.error(_failures(result))
    return call.ok(f"{request.name}: {len(_moved(result))} replicas moved", key_to_wire(request.other))


def _successor(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    """The replica that is the source of the others now."""
    plan, lost = result.plan, len(result.failures)
    followers = len(_moved(result)) + len(plan.left_out) - lost
    message = f"promoted replica: {plan.successor}, lost: {lost}, trivial: {followers}, pseudo-gtid: 0"
    if result.failures:
        message += f": {_failures(result)}"
    return call.ok(message, key_to_wire(plan.successor))


def _moved(result: OperationResult) -> set[InstanceKey]:
    return {step.instance for step in result.plan.steps if step.kind in MOVING}


def _failures(result: OperationResult) -> str:
    return "; ".join(f"{key}: {reason}" for key, reason in result.failures)


def _warning(result: OperationResult) -> str:
    """For the end of a message: the client prints what follows ``warning:`` as an error."""
    text = "; ".join(filter(None, (_failures(result), result.plan.warning)))
    return f"; warning: {text}" if text else ""


def _seconds(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    if request.key in dict(result.failures):
        return call.error(_failures(result))
    return call.ok(f"Replication delayed by {request.argument}s on {request.key}", int(request.argument))


def _injected(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    (step,) = result.plan.steps
    found = next((one for one in result.instances if one.key == request.key), None)
    number = GtidSet.parse(step.gtid_set).count
    message = f"Have injected {number} transactions on cluster master {step.instance}"
    return call.ok(message, call.wire(found) if found else None)


_ARGUMENTS = ("seconds", "log_file", "process")
"""Parameters of paths that are an operation's argument."""


def _serve(name: str, path: str, reply: _Reply, type_: Any, what: str, *, pattern: bool = False) -> None:
    forcible = kind_of(name).accepts_force

    async def handler(call: ToCall) -> Response:
        key = call.key(call.param("host"), call.param("port"))
        below = call.param("below_host") or call.param("sibling_host")
        below_port = call.param("below_port") or call.param("sibling_port")
        other = call.key(below, below_port) if below else NO_KEY
        argument = call.query("pattern") if pattern else "".join(map(call.param, _ARGUMENTS))
        force = forcible and call.query("force") == "true"
        request = OperationRequest(
            name=name, key=key, other=other, argument=argument, force=force, by=call.owner
        )
        return await _operate(call, request, reply)

    handler.__doc__ = f"{what}."
    query = {**_DRY_RUN, **(_PATTERN if pattern else {}), **(_FORCE if forcible else {})}
    reply_type = Enveloped(Union[type_, Plan])  # noqa: UP007 - types that are made at run time
    route(changes, *(f"{each}/{path}" for each in _named(name)), reply=reply_type, query=query)(handler)


_WITH_ARGUMENT = {"purge-binary-logs": "log_file", "kill-query": "process"}
for _name, _control in CONTROLS.items():
    if _name == "delay-replication":
        _serve(_name, f"{_ONE}/:seconds", _seconds, int, _control.what)
    else:
        _path = f"{_ONE}/:{_WITH_ARGUMENT[_name]}" if _name in _WITH_ARGUMENT else _ONE
        _reply = _injected if _name == "gtid-errant-inject-empty" else _instance
        _serve(_name, _path, _reply, INSTANCE_TYPE, _control.what)

_INSTANCES = list_of(INSTANCE_TYPE)
for _name, _path, _reply, _type, _what in (
    ("relocate", _PAIR, _instance, INSTANCE_TYPE, "Have an instance replicate from another"),
    ("relocate-below", _PAIR, _instance, INSTANCE_TYPE, "The same"),
    ("repoint", _PAIR, _instance, INSTANCE_TYPE, "Reconnect a replica to its source"),
    ("move-up", _ONE, _instance, INSTANCE_TYPE, "Have a replica replicate from the source of its source"),
    ("move-below", _SIBLING, _instance, INSTANCE_TYPE, "Have a replica replicate from a sibling"),
    ("move-below-gtid", _PAIR, _instance, INSTANCE_TYPE, "Have a replica replicate from another, by GTID"),
    ("move-equivalent", _PAIR, _instance, INSTANCE_TYPE, "Have an instance replicate from another"),
    ("rejoin", _ONE, _instance, INSTANCE_TYPE, "Re-point a deposed master or a lost replica"),
    ("make-co-master", _ONE, _instance, INSTANCE_TYPE, "Have the source of a replica replicate from it, too"),
    (
        "make-local-master", _ONE, _instance, INSTANCE_TYPE,
        "Have all its siblings replicate from an instance, and that from the source of its source",
    ),
    ("regroup-replicas", _ONE, _successor, Key, "Have a replica become the source of the others"),
    ("regroup-replicas-gtid", _ONE, _successor, Key, "The same, by GTID"),
    ("take-siblings", _ONE, _instance, INSTANCE_TYPE, "Have all its siblings replicate from an instance"),
    ("take-master", _ONE, _instance, INSTANCE_TYPE, "Have a replica and its source change places"),
    ("relocate-replicas", _PAIR, _replicas, _INSTANCES, "Have all replicas replicate from another instance"),
    ("repoint-replicas", _ONE, _replicas, _INSTANCES, "Reconnect all replicas of an instance"),
    ("move-up-replicas", _ONE, _replicas, _INSTANCES, "Have all replicas replicate from its source"),
    ("move-replicas-gtid", _PAIR, _destination, Key, "Have all replicas replicate from another, by GTID"),
):  # fmt: skip
    _serve(_name, _path, _reply, _type, _what, pattern="replicas" in _name and "regroup" not in _name)


@route(
    changes, "master-equivalent/:host/:port/:log_file/:log_pos", reply=Enveloped(list_of(InstanceCoordinates))
)
async def master_equivalent(call: ToCall, host: str, port: str, log_file: str, log_pos: str) -> Response:
    """Places in other binary logs at which the same transactions end, as stopped replicas show them."""
    place = BinlogCoordinates(log_file, call.number(log_pos, "a position"))
    found = equivalent_places(call.topology.instances.values(), (call.key(host, port), place))
    details = [{"Key": key_to_wire(key), "Coordinates": COORDINATES.encode(at)} for key, at in found]
    return call.ok(f"Found {len(found)} equivalent coordinates", details)


def _rebuilding(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    assert result.recovery is not None
    uid = result.recovery.uid
    stated = f", although {result.plan.warning}" if result.plan.warning else ""
    message = (
        f"rebuilding {request.key} from {result.plan.successor}{stated}; progress: "
        f"orchestray -c operation --uid {uid}"
    )
    return call.ok(message, uid)


@route(
    changes,
    f"{REBUILD}/{_ONE}",
    f"{REBUILD}/{_ONE}/:donor_host/:donor_port",
    reply=Enveloped(Union[str, Plan]),  # noqa: UP007
    query={
        **_DRY_RUN,
        "confirm": Parameter("true: delete all data on the server"),
        "accept-loss": Parameter("true: even if the copy may be incomplete, or may not start"),
    },
)
async def rebuild(call: ToCall) -> Response:
    """Begin to replace a server's data with a donor's, and make it a replica. Returns the operation's uid."""
    key, host = call.key(call.param("host"), call.param("port")), call.param("donor_host")
    donor = call.key(host, call.param("donor_port")) if host else NO_KEY
    if host and key not in call.topology.instances and (found := await call.node.discover(key)) is not None:
        key = found.key
    request = OperationRequest(
        name=REBUILD,
        key=key,
        other=donor,
        force=call.query("confirm") == "true",
        argument=ACCEPTS_LOSS if call.query("accept-loss") == "true" else "",
        by=call.owner,
    )
    return await _operate(call, request, _rebuilding)


# takeovers


def _taken_over(call: Call, request: OperationRequest, result: OperationResult) -> Response:
    assert result.recovery is not None
    message = f"{request.name}: {result.plan.successor} replaced {request.key}{_warning(result)}"
    has_failed = result.plan.successor in dict(result.failures)
    return (call.error if has_failed else call.ok)(message, recovery_to_wire(result.recovery))


async def _take_over(call: Call, name: str, cluster: Cluster) -> Response:
    host = call.param("designated_host")
    designated = call.key(host, call.param("designated_port")) if host else NO_KEY
    if not cluster.master_key.names_a_server:
        raise BadRequestError(f"No masters found for cluster {cluster.name}")
    argument = END_TRANSACTIONS if call.query(END_TRANSACTIONS) == "true" else ""
    request = OperationRequest(
        name=name,
        key=cluster.master_key,
        other=designated,
        argument=argument,
        force=kind_of(name).is_forced_takeover and call.query(ACCEPT_LOSS) == "true",
        by=call.owner,
    )
    return await _operate(call, request, _taken_over)


def _taking_over(name: str) -> tuple[Callable[[ToCall], Awaitable[Response]], ...]:
    async def by_hint(call: ToCall) -> Response:
        return await _take_over(call, name, call.cluster(call.param("hint")))

    async def by_server(call: ToCall) -> Response:
        return await _take_over(call, name, call.cluster_of(call.param("host"), call.param("port")))

    return by_hint, by_server


_DESIGNATED = "/:designated_host/:designated_port"
_ENDS = {"force-master-failover": ("",), "force-master-takeover": (_DESIGNATED,)}
"""These choose the server, or have it named; the others can do either."""
_ENDING = {END_TRANSACTIONS: Parameter("true: kill the connections that block the takeover")}
_LOSING = {ACCEPT_LOSS: Parameter("true: of a dead master, promote a replica although transactions are lost")}
for _name in sorted(TAKEOVERS):
    for _handler, _path in zip(_taking_over(_name), (":hint", _ONE), strict=True):
        _handler.__doc__ = "Have a replica take the place of a master that works."
        _paths = tuple(f"{_name}/{_path}{end}" for end in _ENDS.get(_name, ("", _DESIGNATED)))
        _type = Union[TopologyRecovery, Plan]  # noqa: UP007
        _query = {**_DRY_RUN, **_ENDING, **(_LOSING if kind_of(_name).is_forced_takeover else {})}
        route(changes, *_paths, reply=Enveloped(_type), query=_query)(_handler)
