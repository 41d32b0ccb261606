"""Routes that register something about a server, a host or a cluster.

A registration for a server that is not known takes effect when the server is discovered. orchestrator-client
ends some texts with an encoded newline, so texts lose their surrounding blanks.
"""

from __future__ import annotations

from typing import Literal

from starlette.responses import Response

from api.replies import bare
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import changing_router, reading_router, route
from api.wire.codecs import key_to_wire
from api.wire.json_types import CandidateDatabaseInstance, HostAttributes, Key, Maintenance
from api.wire.registrations import attribute_to_wire, candidate_to_wire, maintenance_to_wire
from services.host.times import utc_now
from services.model.keys import InstanceKey
from services.monitoring.current_registrations import detected_rules
from services.mysql.server_identity import why_not_same_server
from services.policies.polling import login
from services.registrations import (
    BeginDowntime,
    BeginMaintenance,
    DeregisterUnresolve,
    EndDowntime,
    EndMaintenance,
    EndMaintenanceNumbered,
    PutAttribute,
    RegisterCandidate,
    RegisterUnresolve,
    SetClusterAlias,
)
from services.registrations.durations import InvalidDurationError, seconds_of

__all__ = ["changes", "here", "reads"]

reads = reading_router()
changes = changing_router(audits=False)
here = changing_router(here=True, audits=False)

_WHO = {"owner": Parameter("who does it; else the caller"), "reason": Parameter("why")}
"""Texts that may contain what no part of a path can: / # and ?."""
_LASTING = {**_WHO, "duration": Parameter("for how long: 30m, 2h, 1d; else ten minutes")}
_PROMOTION_RULES = ("prefer", "neutral", "prefer_not", "must_not")


def _given(call: Call, name: str) -> str:
    """In the path or in the query."""
    return (call.param(name) or call.query(name)).strip()


# downtime


@route(
    changes,
    "begin-downtime/:host/:port",
    "begin-downtime/:host/:port/:owner/:reason",
    "begin-downtime/:host/:port/:owner/:reason/:duration",
    reply=Enveloped(Key),
    query=_LASTING,
)
async def begin_downtime(call: ToCall, host: str, port: str) -> Response:
    """Exclude an instance from problems and recoveries for some time."""
    key, owner, reason, duration = call.key(host, port), *(_given(call, name) for name in _LASTING)
    try:
        seconds = seconds_of(duration) if duration else 0
    except InvalidDurationError as error:
        raise BadRequestError(str(error)) from None
    await call.node.register(
        BeginDowntime(key=key, owner=owner or call.owner, reason=reason, seconds=seconds, by=call.by)
    )
    return call.ok(f"Downtime begun: {key}", key_to_wire(key))


@route(changes, "end-downtime/:host/:port", reply=Enveloped(Key))
async def end_downtime(call: ToCall, host: str, port: str) -> Response:
    """End a downtime."""
    key = call.key(host, port)
    await call.node.register(EndDowntime(key=key, by=call.by))
    return call.ok(f"Downtime ended: {key}", key_to_wire(key))


# maintenance


@route(
    changes,
    "begin-maintenance/:host/:port",
    "begin-maintenance/:host/:port/:owner/:reason",
    reply=Enveloped(Key),
    query=_WHO,
)
async def begin_maintenance(call: ToCall, host: str, port: str) -> Response:
    """Announce maintenance of an instance, for ten minutes."""
    key, owner, reason = call.key(host, port), *(_given(call, name) for name in _WHO)
    number = await call.node.register(
        BeginMaintenance(key=key, owner=owner or call.owner, reason=reason, by=call.by)
    )
    if not number:
        return call.error(f"Cannot begin maintenance for instance: {key}: it is in maintenance already", 0)
    return call.ok(f"Maintenance begun: {key}", key_to_wire(key))


@route(changes, "end-maintenance/:host/:port", reply=Enveloped(Key))
async def end_maintenance(call: ToCall, host: str, port: str) -> Response:
    """End a maintenance."""
    key = call.key(host, port)
    await call.node.register(EndMaintenance(key=key, by=call.by))
    return call.ok(f"Maintenance ended: {key}", key_to_wire(key))


@route(changes, "end-maintenance/:maintenance_key", reply=Enveloped(int))
async def end_maintenance_numbered(call: ToCall, maintenance_key: str) -> Response:
    """End a maintenance by its number."""
    number = call.number(maintenance_key, "a maintenance key")
    await call.node.register(EndMaintenanceNumbered(number=number, by=call.by))
    return call.ok(f"Maintenance ended: {number}", number)


@route(reads, "in-maintenance/:host/:port", reply=Enveloped(str))
async def in_maintenance(call: ToCall, host: str, port: str) -> Response:
    """Whether an instance is in maintenance: the message is ``true`` or ``false``."""
    key = call.key(host, port)
    lasting = await call.node.store.registrations.maintenances(utc_now())
    is_in = any(one.key == key for one in lasting)
    return call.ok("true" if is_in else "false", str(key) if is_in else "")


@route(reads, "maintenance", reply=Bare(list[Maintenance]))
async def maintenance(call: ToCall) -> Response:
    """All instances in maintenance."""
    lasting = await call.node.store.registrations.maintenances(utc_now())
    return bare([maintenance_to_wire(one) for one in lasting])


# promotion rules


@route(changes, "register-candidate/:host/:port/:rule", reply=Enveloped(Key))
async def register_candidate(call: ToCall, host: str, port: str, rule: str) -> Response:
    """Set the promotion rule of an instance."""
    key = call.key(host, port)
    if rule == "must":
        raise BadRequestError("CandidatePromotionRule: must is unsupported; use prefer")
    if rule not in _PROMOTION_RULES:
        known = " (not supported yet)" if rule == "must" else ""
        raise BadRequestError(
            f"Invalid CandidatePromotionRule: {rule}{known}; use {', '.join(_PROMOTION_RULES)}"
        )
    await call.node.register(RegisterCandidate(key=key, rule=rule, by=call.by))
    return call.ok(f"Registered candidate {key} with promotion rule {rule}", key_to_wire(key))


@route(here, "bulk-promotion-rules", reply=Bare(list[CandidateDatabaseInstance]))
async def bulk_promotion_rules(call: ToCall) -> Response:
    """All promotion rules: registered ones, and those from `DetectPromotionRuleQuery`."""
    registered = await call.node.store.registrations.candidates(utc_now())
    lasting = call.settings.CandidateInstanceExpireMinutes * 60.0
    detected = detected_rules(call.topology.instances.values(), lasting)
    rules = {rule.key: rule for rule in (*registered, *detected)}
    return bare([candidate_to_wire(rules[key]) for key in sorted(rules)])


# names


@route(
    changes,
    "set-cluster-alias/:cluster_name",
    reply=Enveloped(None),
    query={"alias": Parameter("the alias; empty: removes it")},
)
async def set_cluster_alias(call: ToCall, cluster_name: str) -> Response:
    """Give a cluster an alias."""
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
    """Set the name by which replicas connect to a host; warns if it does not lead to the instance."""
    key, virtual_name = call.key(host, port), virtual_name.strip()
    timeout = float(call.settings.MySQLConnectTimeoutSeconds)
    name = InstanceKey(virtual_name, key.port)
    warning = await why_not_same_server(key, name, login(call.settings), timeout=timeout)
    await call.node.register(RegisterUnresolve(key=key, hostname=virtual_name, warning=warning, by=call.by))
    message = f"Hostname unresolve registered: {key.hostname} -> {virtual_name}"
    if warning:
        message += (
            f"; warning: {warning}. Replicas do not get this name until it does; to remove it: "
            f"orchestray -c deregister-hostname-unresolve -i {key}"
        )
    return call.ok(message, key_to_wire(key))


@route(changes, "deregister-hostname-unresolve/:host/:port", reply=Enveloped(Key))
async def deregister_unresolve(call: ToCall, host: str, port: str) -> Response:
    """Have replicas connect to a host by its own name again."""
    key = call.key(host, port)
    await call.node.register(DeregisterUnresolve(key=key, by=call.by))
    return call.ok(f"Hostname unresolve deregistered: {key.hostname}", key_to_wire(key))


# attributes of hosts


@route(changes, "host-attribute/:host/:attribute/:value", reply=Bare(Literal[True]))
async def put_attribute(call: ToCall, host: str, attribute: str, value: str) -> Response:
    """Set an attribute of a host."""
    await call.node.register(PutAttribute(hostname=host, name=attribute, value=value, by=call.by))
    return bare(True)


@route(
    reads,
    "host-attribute/attr/:attribute",
    reply=Bare(list[HostAttributes]),
    query={"valueMatch": Parameter("a text that must be in the value")},
)
async def attributes_named(call: ToCall, attribute: str) -> Response:
    """Hosts that have an attribute, with its values."""
    wanted = call.query("valueMatch")
    found = await call.node.store.attributes.named(attribute.strip())
    return bare([attribute_to_wire(one) for one in found if wanted in one.value])
