"""Routes that register downtimes, maintenance, promotion rules, names and host attributes.

A registration for an unknown server takes effect when the server is discovered. Surrounding whitespace is
stripped from text parameters, because orchestrator-client appends an encoded newline to some of them.
"""

from __future__ import annotations

from typing import Literal

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import change_router, read_router, route
from api.wire.codecs import key_to_wire
from api.wire.json_types import CandidateDatabaseInstance, HostAttributes, Key, Maintenance
from api.wire.registrations import attribute_to_wire, candidate_to_wire, maintenance_to_wire
from services.host.times import utc_now
from services.model.advice import Command
from services.model.downtime_kinds import DowntimeKind
from services.model.keys import InstanceKey
from services.monitoring.current_registrations import detected_rules
from services.mysql.protocol.server_identity import why_not_same_server
from services.policies.polling import login
from services.registrations.durations import parse_duration_seconds
from services.registrations.servers import (
    BeginDowntime,
    BeginMaintenance,
    DeregisterUnresolve,
    EndDowntime,
    EndMaintenance,
    EndMaintenanceById,
    RegisterCandidate,
    RegisterUnresolve,
)
from services.registrations.tags_and_pools import PutAttribute, SetClusterAlias
from services.store.attribute_records import is_own_attribute

reads = read_router()
changes = change_router(audits=False)
here = change_router(here=True, audits=False)

_OWNER = {"owner": Parameter("defaults to the caller"), "reason": Parameter("reason for the change")}
"""Unlike path segments, these query parameters may contain /, # and ?."""
_DOWNTIME = {**_OWNER, "duration": Parameter("such as 30m, 2h or 1d; defaults to ten minutes")}
_STAGE = Parameter("set by `rolling-restart`: `restart`, or `stop` while no commit may wait for the server")
_STAGES = {"": DowntimeKind.OPERATOR, "restart": DowntimeKind.RESTART, "stop": DowntimeKind.STOP}
_PROMOTION_RULES = ("prefer", "neutral", "prefer_not", "must_not")


def _argument(call: Call, name: str) -> str:
    """Return a parameter from the path or the query string, without surrounding whitespace."""
    return (call.param(name) or call.query(name)).strip()


# downtime


@route(
    changes,
    "begin-downtime/:host/:port",
    "begin-downtime/:host/:port/:owner/:reason",
    "begin-downtime/:host/:port/:owner/:reason/:duration",
    reply=Enveloped(Key),
    query={**_DOWNTIME, "stage": _STAGE},
)
async def begin_downtime(call: ToCall, host: str, port: str) -> Response:
    """Downtime an instance, which temporarily excludes it from problem reports and recoveries."""
    key, owner, reason, duration = call.key(host, port), *(_argument(call, name) for name in _DOWNTIME)
    seconds = parse_duration_seconds(duration) if duration else 0
    if (kind := _STAGES.get(call.query("stage"))) is None:
        raise BadRequestError("stage must be restart or stop, or be left out")
    await call.node.register(
        BeginDowntime(
            key=key, owner=owner or call.owner, reason=reason, seconds=seconds, kind=kind, by=call.by
        )
    )
    return call.ok(f"Downtime begun: {key}", key_to_wire(key))


@route(changes, "end-downtime/:host/:port", reply=Enveloped(Key))
async def end_downtime(call: ToCall, host: str, port: str) -> Response:
    """End the downtime of an instance."""
    key = call.key(host, port)
    await call.node.register(EndDowntime(key=key, by=call.by))
    return call.ok(f"Downtime ended: {key}", key_to_wire(key))


# maintenance


@route(
    changes,
    "begin-maintenance/:host/:port",
    "begin-maintenance/:host/:port/:owner/:reason",
    reply=Enveloped(Key),
    query=_OWNER,
)
async def begin_maintenance(call: ToCall, host: str, port: str) -> Response:
    """Put an instance into maintenance for ten minutes."""
    key, owner, reason = call.key(host, port), *(_argument(call, name) for name in _OWNER)
    number = await call.node.register(
        BeginMaintenance(key=key, owner=owner or call.owner, reason=reason, by=call.by)
    )
    if not number:
        return call.error(f"Cannot begin maintenance for instance: {key}: it is already in maintenance", 0)
    return call.ok(f"Maintenance begun: {key}", key_to_wire(key))


@route(changes, "end-maintenance/:host/:port", reply=Enveloped(Key))
async def end_maintenance(call: ToCall, host: str, port: str) -> Response:
    """Take an instance out of maintenance."""
    key = call.key(host, port)
    await call.node.register(EndMaintenance(key=key, by=call.by))
    return call.ok(f"Maintenance ended: {key}", key_to_wire(key))


@route(changes, "end-maintenance/:maintenance_key", reply=Enveloped(int))
async def end_maintenance_numbered(call: ToCall, maintenance_key: str) -> Response:
    """End a maintenance period by its id."""
    number = call.number(maintenance_key, "a maintenance key")
    await call.node.register(EndMaintenanceById(number=number, by=call.by))
    return call.ok(f"Maintenance ended: {number}", number)


@route(reads, "in-maintenance/:host/:port", reply=Enveloped(str))
async def in_maintenance(call: ToCall, host: str, port: str) -> Response:
    """Report whether an instance is in maintenance. The message is ``true`` or ``false``."""
    key = call.key(host, port)
    entries = await call.node.store.registrations.maintenances(utc_now())
    is_active = any(entry.key == key for entry in entries)
    return call.ok("true" if is_active else "false", str(key) if is_active else "")


@route(reads, "maintenance", reply=Bare(list[Maintenance]))
async def maintenance(call: ToCall) -> Response:
    """List all instances that are in maintenance."""
    entries = await call.node.store.registrations.maintenances(utc_now())
    return json_reply([maintenance_to_wire(entry) for entry in entries])


# promotion rules


@route(changes, "register-candidate/:host/:port/:rule", reply=Enveloped(Key))
async def register_candidate(call: ToCall, host: str, port: str, rule: str) -> Response:
    """Set the promotion rule of an instance."""
    key = call.key(host, port)
    if rule == "must":
        raise BadRequestError("CandidatePromotionRule: must is unsupported; use prefer")
    if rule not in _PROMOTION_RULES:
        raise BadRequestError(f"Invalid CandidatePromotionRule: {rule}; use {', '.join(_PROMOTION_RULES)}")
    await call.node.register(RegisterCandidate(key=key, rule=rule, by=call.by))
    return call.ok(f"Registered candidate {key} with promotion rule {rule}", key_to_wire(key))


@route(here, "bulk-promotion-rules", reply=Bare(list[CandidateDatabaseInstance]))
async def bulk_promotion_rules(call: ToCall) -> Response:
    """List all promotion rules, both registered and detected by `DetectPromotionRuleQuery`."""
    registered = await call.node.store.registrations.candidates(utc_now())
    expiry_seconds = call.settings.CandidateInstanceExpireMinutes * 60.0
    detected = detected_rules(call.topology.instances.values(), expiry_seconds)
    rules = {rule.key: rule for rule in (*registered, *detected)}
    return json_reply([candidate_to_wire(rules[key]) for key in sorted(rules)])


# names


@route(
    changes,
    "set-cluster-alias/:cluster_name",
    reply=Enveloped(None),
    query={"alias": Parameter("the new alias; an empty value removes the alias")},
)
async def set_cluster_alias(call: ToCall, cluster_name: str) -> Response:
    """Set the alias of a cluster."""
    cluster, alias = call.topology.cluster_by_name(cluster_name), call.query("alias")
    if cluster is None:
        raise BadRequestError(f"No cluster has the name {cluster_name}")
    if cluster.is_fragment:
        raise BadRequestError(
            f"{cluster_name} is a fragment left by an earlier failover: it cannot have an alias"
        )
    await call.node.register(
        SetClusterAlias(cluster_id=cluster.id, cluster_name=cluster.name, alias=alias, by=call.by)
    )
    return call.ok(f"Cluster {cluster.name} now has alias '{alias}'")


@route(changes, "register-hostname-unresolve/:host/:port/:virtual_name", reply=Enveloped(Key))
async def register_unresolve(call: ToCall, host: str, port: str, virtual_name: str) -> Response:
    """Set the name that replicas use to connect to a host. Warn if it does not point to the instance."""
    key, virtual_name = call.key(host, port), virtual_name.strip()
    timeout = float(call.settings.MySQLConnectTimeoutSeconds)
    name = InstanceKey(virtual_name, key.port)
    warning = await why_not_same_server(key, name, login(call.settings), timeout=timeout)
    await call.node.register(RegisterUnresolve(key=key, hostname=virtual_name, warning=warning, by=call.by))
    message = f"Hostname unresolve registered: {key.hostname} -> {virtual_name}"
    if warning:
        message += (
            f"; warning: {warning}. Replicas will not use this name until it points to the server; "
            f"to remove it: {Command('deregister-hostname-unresolve', key).line}"
        )
    return call.ok(message, key_to_wire(key))


@route(changes, "deregister-hostname-unresolve/:host/:port", reply=Enveloped(Key))
async def deregister_unresolve(call: ToCall, host: str, port: str) -> Response:
    """Make replicas connect to a host by its own name again."""
    key = call.key(host, port)
    await call.node.register(DeregisterUnresolve(key=key, by=call.by))
    return call.ok(f"Hostname unresolve deregistered: {key.hostname}", key_to_wire(key))


# host attributes


@route(changes, "host-attribute/:host/:attribute/:value", reply=Bare(Literal[True]))
async def put_attribute(call: ToCall, host: str, attribute: str, value: str) -> Response:
    """Set an attribute of a host."""
    await call.node.register(PutAttribute(hostname=host, name=attribute, value=value, by=call.by))
    return json_reply(True)


@route(
    reads,
    "host-attribute/attr/:attribute",
    reply=Bare(list[HostAttributes]),
    query={"valueMatch": Parameter("substring that the value must contain")},
)
async def attributes_named(call: ToCall, attribute: str) -> Response:
    """List the hosts that have an attribute, with its values."""
    wanted = call.query("valueMatch")
    entries = () if is_own_attribute(attribute) else await call.node.store.attributes.named(attribute.strip())
    return json_reply([attribute_to_wire(entry) for entry in entries if wanted in entry.value])
