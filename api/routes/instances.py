"""Routes that list, search, discover and forget servers."""

from __future__ import annotations

import asyncio
import contextlib
import time
from contextlib import suppress

from starlette.responses import Response

from api.replies import JsonText, json_reply
from api.routes.call import BadRequestError, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter, list_of
from api.routes.routing import change_router, read_router, route
from api.wire.channels import CHANNELS
from api.wire.codecs import key_to_wire
from api.wire.instances import INSTANCE_TYPE
from api.wire.json_types import Key, ReplicationChannel
from services.config import Settings, endpoint_matches
from services.host.lookups import Lookups
from services.host.timeouts import wait_for
from services.model.coordinates import (
    BinlogCoordinates,
    IncomparableCoordinatesError,
    InvalidCoordinatesError,
)
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.request_errors import UnknownInstanceError
from services.mysql.errors import ConnectError
from services.mysql.protocol.server_socket import allowed_addresses
from services.store.errors import StoreError

reads = read_router()
changes = change_router()
here = change_router(here=True, audits=False)

_WAIT_SECONDS, _PAUSE_SECONDS = 60.0, 0.2
"""The timeout and polling interval of ``master-pos-wait``."""


@route(reads, "all-instances", reply=Bare(list_of(INSTANCE_TYPE)))
async def all_instances(call: ToCall) -> Response:
    """List all known instances, sorted by host and port."""
    return call.cached("all-instances", lambda: call.instances(call.topology.instances.values()))


@route(reads, "instance/:host/:port", reply=Bare(INSTANCE_TYPE))
async def instance(call: ToCall, host: str, port: str) -> Response:
    """Return one instance."""
    return json_reply(call.instance(call.server(host, port)))


@route(reads, "instance-channels/:host/:port", reply=Bare(list[ReplicationChannel]))
async def instance_channels(call: ToCall, host: str, port: str) -> Response:
    """List the replication channels of an instance."""
    return json_reply(CHANNELS.encode(call.server(host, port).channels))


@route(reads, "instance-replicas/:host/:port", reply=Bare(list_of(INSTANCE_TYPE)))
async def instance_replicas(call: ToCall, host: str, port: str) -> Response:
    """List the known direct replicas of an instance."""
    return json_reply(call.instances(call.topology.replicas_of(call.key(host, port))))


@route(
    reads,
    "search/:text",
    "search",
    reply=Bare(list_of(INSTANCE_TYPE)),
    query={
        "tags": Parameter("true: search the tags too"),
        "s": Parameter("text to search for; if empty, all instances match"),
    },
)
async def search(call: ToCall) -> Response:
    """Search instances by part of their name, version or cluster, or by exact server id or port."""
    # orchestrator-client ends the text with an encoded newline.
    text = (call.param("text") or call.query("s")).strip()
    folded = text.casefold()
    tagged = set()
    with suppress(StoreError):  # names are still found
        tags = await call.node.store.tags.tags() if call.flag("tags") else ()
        tagged = {tag.key for tag in tags if folded in f"{tag.name}={tag.value}".casefold()}

    def matches(candidate: Instance) -> bool:
        texts = (
            str(candidate.key),
            candidate.cluster_name,
            candidate.version,
            candidate.version_comment,
            candidate.suggested_cluster_alias,
        )
        is_exact = text in (str(candidate.server_id), str(candidate.key.port))
        return is_exact or candidate.key in tagged or any(folded in field.casefold() for field in texts)

    def sort_key(server: Instance) -> tuple[int, int, str, InstanceKey]:
        return server.replication_depth, -len(server.replicas), server.cluster_name, server.key

    def build_results() -> JsonText:
        return call.instances(sorted(filter(matches, call.topology.instances.values()), key=sort_key))

    return json_reply(build_results()) if folded else call.cached("search", build_results)


@route(reads, "problems", "problems/:cluster_name", reply=Bare(list_of(INSTANCE_TYPE)))
async def problems(call: ToCall) -> Response:
    """List the instances that have problems, except downtimed and ignored instances."""
    pattern, settings = call.param("cluster_name"), call.settings
    ignored = settings.ProblemIgnoreHostnameFilters

    def matches(candidate: Instance) -> bool:
        return (
            (bool(candidate.problems) or _is_lagging(candidate, settings))
            and not candidate.is_downtimed
            and not endpoint_matches(ignored, candidate.key)
            and (not pattern or _matches_like_pattern(candidate.cluster_name, pattern))
        )

    return json_reply(await call.many_instances(filter(matches, call.topology.instances.values())))


@route(reads, "downtimed", "downtimed/:hint", reply=Bare(list_of(INSTANCE_TYPE)))
async def downtimed(call: ToCall) -> Response:
    """List the downtimed instances in one cluster or in all clusters."""
    cluster = call.cluster(call.param("hint")) if call.param("hint") else None

    def matches(candidate: Instance) -> bool:
        return candidate.is_downtimed and (cluster is None or candidate.cluster_name == cluster.name)

    def sort_key(server: Instance) -> tuple[str, int, InstanceKey]:
        return server.cluster_name, server.replication_depth, server.key

    return json_reply(call.instances(sorted(filter(matches, call.topology.instances.values()), key=sort_key)))


_LOOKUPS = Lookups("resolve-api", threads=4)


async def _connect(key: InstanceKey, networks: tuple[str, ...]) -> asyncio.StreamWriter:
    found = await _LOOKUPS.addresses(key.hostname, port := key.port)
    *others, last = [address[0] for _, address in allowed_addresses(key, found, networks)]
    for address in others:
        with contextlib.suppress(OSError):
            return (await asyncio.open_connection(address, port))[1]
    return (await asyncio.open_connection(last, port))[1]


@route(reads, "resolve/:host/:port", reply=Enveloped(Key))
async def resolve(call: ToCall, host: str, port: str) -> Response:
    """Resolve the host name and test a TCP connection to the instance."""
    key = call.key(host, port)
    limit_seconds = call.settings.MySQLConnectTimeoutSeconds
    try:
        writer = await wait_for(_connect(key, call.settings.MySQLTopologyAllowedNetworks), limit_seconds)
    except ConnectError as error:
        return call.error(str(error))
    except TimeoutError:
        return call.error(f"{key} did not accept a connection within {limit_seconds} s")
    except (OSError, ValueError) as error:  # ValueError: the text is not a host name
        return call.error(f"Cannot connect to {key}: {error}")
    writer.close()
    with contextlib.suppress(OSError, TimeoutError):
        await wait_for(writer.wait_closed(), limit_seconds)
    return call.ok("Instance resolved", key_to_wire(key))


@route(here, "bulk-instances", reply=Bare(list[Key]))
async def bulk_instances(call: ToCall) -> Response:
    """List the keys of all known instances."""
    return call.cached("bulk-instances", lambda: [key_to_wire(key) for key in call.topology.instances])


@route(changes, "discover/:host/:port", reply=Enveloped(INSTANCE_TYPE | None))
async def discover(call: ToCall, host: str, port: str) -> Response:
    """Probe a server and start polling it."""
    key = call.key(host, port)
    server = await call.node.discover(key)
    if server is None:
        return call.ok(f"Instance {key} was not discovered: it is excluded by a configured filter")
    return call.ok(f"Instance discovered: {server.key}", call.wire(server))


@route(changes, "async-discover/:host/:port", reply=Enveloped(None))
async def async_discover(call: ToCall, host: str, port: str) -> Response:
    """Discover a server without waiting for the probe."""
    key = call.key(host, port)
    await call.node.discover(key, background=True)
    return call.ok(f"Asynchronous discovery initiated for Instance: {key}")


@route(here, "refresh/:host/:port", reply=Enveloped(Key))
async def refresh(call: ToCall, host: str, port: str) -> Response:
    """Probe a known server now, from the node that receives the request."""
    key = call.key(host, port, whole=True)
    await call.node.refresh(key)
    return call.ok(f"Instance refreshed: {key}", key_to_wire(key))


@route(here, "master-pos-wait/:host/:port/:coordinates", reply=Enveloped(INSTANCE_TYPE))
async def master_pos_wait(call: ToCall, host: str, port: str, coordinates: str) -> Response:
    """Wait up to a minute for a replica to apply its source's binary log up to ``file:position``."""
    key = call.key(host, port, whole=True)
    deadline = time.monotonic() + _WAIT_SECONDS
    try:
        target = BinlogCoordinates.parse(coordinates)
        while True:
            await call.node.refresh(key)
            replica = call.node.topology.instances[key]
            if not replica.is_replica:
                raise BadRequestError(f"instance is not a replica: {key}")
            if replica.exec_coordinates >= target:
                return call.ok(f"{key} has executed up to {replica.exec_coordinates}", call.wire(replica))
            if time.monotonic() > deadline:
                raise BadRequestError(f"{key} has executed only up to {replica.exec_coordinates}")
            await asyncio.sleep(_PAUSE_SECONDS)
    except (InvalidCoordinatesError, IncomparableCoordinatesError) as error:
        raise BadRequestError(str(error)) from None


@route(changes, "forget/:host/:port", reply=Enveloped(Key))
async def forget(call: ToCall, host: str, port: str) -> Response:
    """Forget an instance."""
    key = call.key(host, port)
    if key not in call.topology.instances:
        raise UnknownInstanceError(f"Cannot forget {key}: no such instance is known")
    await call.node.forget(key)
    return call.ok(f"Instance forgotten: {key}", key_to_wire(key))


def _is_lagging(instance: Instance, settings: Settings) -> bool:
    """Return whether ``Seconds_Behind_Source`` is too high, regardless of ReplicationLagQuery's result."""
    behind = instance.seconds_behind_master
    if behind is None:
        return False
    return abs(behind - instance.sql_delay_seconds) > settings.ReasonableReplicationLagSeconds


def _matches_like_pattern(text: str, pattern: str) -> bool:
    """Evaluate a case-insensitive SQL LIKE: ``%`` matches any string, and ``_`` any single character."""
    text, pattern = text.casefold(), pattern.casefold()
    text_pos = pattern_pos = 0
    # For backtracking: the pattern index after the last % (0 if none yet), and where that %'s match ends.
    after_wildcard = resumes_at = 0
    while text_pos < len(text):
        symbol = pattern[pattern_pos] if pattern_pos < len(pattern) else ""
        if symbol == "%":
            pattern_pos += 1
            after_wildcard, resumes_at = pattern_pos, text_pos
        elif symbol and symbol in ("_", text[text_pos]):
            pattern_pos, text_pos = pattern_pos + 1, text_pos + 1
        elif after_wildcard:
            resumes_at += 1
            pattern_pos, text_pos = after_wildcard, resumes_at
        else:
            return False
    return not pattern[pattern_pos:].strip("%")
