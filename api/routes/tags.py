"""Routes for server tags.

Unlike in orchestrator, setting and removing tags requires write permission, and ``untag-all`` also accepts
the tag in its path.
"""

from __future__ import annotations

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import BadRequestError, Call, ToCall
from api.routes.descriptions import Bare, Enveloped, Parameter
from api.routes.routing import change_router, read_router, route
from api.wire.codecs import key_to_wire
from api.wire.json_types import Key
from api.wire.registrations import tag_to_wire
from services.model.keys import NO_KEY, InstanceKey
from services.model.tags import TagTerm, matching_servers, parse_expression, parse_term
from services.model.topology.render import topology_tags
from services.model.topology.tree import Cluster
from services.policies.analysis import render_policy
from services.registrations.tags_and_pools import PutTag, RemoveTag

reads = read_router()
changes = change_router(audits=False)

_TAG = {"tag": Parameter("name or name=value, if the tag is not in the path")}


@route(reads, "tags/:host/:port", reply=Bare(list[str]))
async def tags(call: ToCall, host: str, port: str) -> Response:
    """List the tags of an instance as name=value, sorted by name."""
    return json_reply([tag_to_wire(tag) for tag in await call.node.store.tags.tags(call.key(host, port))])


@route(reads, "tag-value/:host/:port", "tag-value/:host/:port/:tag_name", reply=Bare(str), query=_TAG)
async def tag_value(call: ToCall, host: str, port: str) -> Response:
    """Return the value of one tag of an instance."""
    key, name = call.key(host, port), _parse_tag(call).name
    for tag in await call.node.store.tags.tags(key):
        if tag.name == name:
            return json_reply(tag.value)
    raise BadRequestError(f"Tag {name} not found for {key}")


@route(
    reads,
    "tagged",
    reply=Bare(list[Key]),
    query={"tag": Parameter("comma-separated expressions: a, a=b, ~a, ~a=b")},
)
async def tagged(call: ToCall) -> Response:
    """List the instances that match a tag expression."""
    terms = parse_expression(call.query("tag"))
    return json_reply(
        [key_to_wire(key) for key in matching_servers(await call.node.store.tags.tags(), terms)]
    )


@route(reads, "topology-tags/:hint", reply=Enveloped(str))
async def topology_with_tags(call: ToCall, hint: str) -> Response:
    """Show a cluster as a text tree, with the tags of each instance."""
    return await _tagged_topology_reply(call, call.cluster(hint))


@route(reads, "topology-tags/:host/:port", reply=Enveloped(str))
async def topology_of_instance_with_tags(call: ToCall, host: str, port: str) -> Response:
    """Show an instance's cluster as a text tree, with the tags of each instance."""
    return await _tagged_topology_reply(call, call.cluster_of(host, port))


async def _tagged_topology_reply(call: Call, cluster: Cluster) -> Response:
    tags: dict[InstanceKey, list[tuple[str, str]]] = {}
    for tag in await call.node.store.tags.tags():
        tags.setdefault(tag.key, []).append((tag.name, tag.value))
    text = topology_tags(call.topology.instances_of(cluster), render_policy(call.settings), tags)
    return call.ok(f"Topology for cluster {cluster.name}", text)


@route(changes, "tag/:host/:port", "tag/:host/:port/:tag_name/:tag_value", reply=Enveloped(Key), query=_TAG)
async def tag(call: ToCall, host: str, port: str) -> Response:
    """Set a tag on an instance."""
    key, term = call.key(host, port), _parse_tag(call)
    if term.negated:
        raise BadRequestError(f"A tag cannot begin with ~ or !: {term.name}")
    await call.node.register(PutTag(key=key, name=term.name, value=term.value or "", by=call.by))
    return call.ok(f"{key} tagged with {term.name}={term.value or ''}", key_to_wire(key))


@route(changes, "untag/:host/:port", "untag/:host/:port/:tag_name", reply=Enveloped(list[Key]), query=_TAG)
async def untag(call: ToCall, host: str, port: str) -> Response:
    """Remove a tag from an instance, and return the instances that had the tag."""
    return await _untag(call, _parse_tag(call), call.key(host, port))


@route(changes, "untag-all", "untag-all/:tag_name/:tag_value", reply=Enveloped(list[Key]), query=_TAG)
async def untag_all(call: ToCall) -> Response:
    """Remove a tag with the given value from all instances."""
    return await _untag(call, _parse_tag(call), NO_KEY)


async def _untag(call: Call, term: TagTerm, key: InstanceKey) -> Response:
    removed = await call.node.register(RemoveTag(term=term, key=key, by=call.by))
    return call.ok(
        f"{term.name} removed from {len(removed)} instances", [key_to_wire(untagged) for untagged in removed]
    )


def _parse_tag(call: Call) -> TagTerm:
    """Parse the tag from the path or from ``?tag=name[=value]``. Raises a request error if it is invalid."""
    name, value = call.param("tag_name"), call.param("tag_value")
    if "=" in name:
        raise BadRequestError(f"The name of a tag cannot contain =: {name}")
    text = f"{name}={value}" if value else name or call.query("tag")
    return parse_term(text)
