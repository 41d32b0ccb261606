"""Describes the parameters and responses of routes for ``/api/openapi.json``.

Each route is described where it is registered (``api.routes.routing.route``), using the same types that its
response is serialised from.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True)
class Parameter:
    """A path or query parameter. ``schema`` is its JSON Schema."""

    description: str
    schema: Mapping[str, Any] = field(default_factory=lambda: {"type": "string"})


@dataclass(frozen=True, slots=True)
class Reply:
    """Describes a route's 200 response and, in ``other``, its non-error responses with other statuses.

    ``type`` is the type of the whole response or, if the response has an envelope, of its ``Details``.
    """

    type: Any
    is_enveloped: bool
    other: Mapping[int, Any] = field(default_factory=dict)
    always_refused: bool = False
    """Whether the route always returns an error."""


def Bare(kind: Any, other: Mapping[int, Any] | None = None) -> Reply:  # noqa: N802 - used like a class
    return Reply(kind, False, other or {})


def Enveloped(kind: Any) -> Reply:  # noqa: N802
    return Reply(kind, True)


def list_of(kind: Any) -> Any:
    """Return ``list[kind]`` for a type that is created at run time."""
    return list[kind]


_PORT = {"type": "integer", "minimum": 1, "maximum": 65535}
_NATURAL = {"type": "integer", "minimum": 0}
_ID = {"type": "integer", "minimum": 1}
_HOST = "host name or address; reads also accept a partial name that matches exactly one known instance"

PATH_PARAMETERS: Mapping[str, Parameter] = {
    "host": Parameter(_HOST),
    "port": Parameter("port of the instance", _PORT),
    "new_host": Parameter("host of the server that was promoted"),
    "new_port": Parameter("port of the server that was promoted", _PORT),
    "below_host": Parameter("host of the new replication source"),
    "below_port": Parameter("port of the new replication source", _PORT),
    "candidate_host": Parameter("host of the replica to promote"),
    "candidate_port": Parameter("port of the replica to promote", _PORT),
    "designated_host": Parameter("host of the replica to promote"),
    "designated_port": Parameter("port of the replica to promote", _PORT),
    "sibling_host": Parameter("host of a replica of the same master"),
    "sibling_port": Parameter("port of a replica of the same master", _PORT),
    "donor_host": Parameter("host of the server whose data is copied"),
    "donor_port": Parameter("port of the server whose data is copied", _PORT),
    "hint": Parameter("cluster name, cluster alias, or host:port of a cluster member"),
    "cluster_name": Parameter("name of a cluster: host:port of its master"),
    "alias": Parameter("alias of a cluster"),
    "text": Parameter("text to search for"),
    "page": Parameter("page number, starting at 0; 20 entries per page", _NATURAL),
    "number": Parameter("id of the entry", _ID),
    "uid": Parameter("UID of the recovery"),
    "recovery_id": Parameter("id of the recovery", _ID),
    "rule": Parameter(
        "promotion rule", {"type": "string", "enum": ["prefer", "neutral", "prefer_not", "must_not"]}
    ),
    "status_code": Parameter(
        "HTTP status to return if this node is not the leader; 404 if missing or invalid",
        {"type": "integer", "minimum": 200, "maximum": 599},
    ),
    "seconds": Parameter("how many seconds to look back", _NATURAL),
    "queue": Parameter("DEFAULT or DEADINSTANCES", {"type": "string", "enum": ["DEFAULT", "DEADINSTANCES"]}),
    "node": Parameter("a raft member, as in RaftNodes"),
    "addr": Parameter("address of a raft member"),
    "token": Parameter("token of the report"),
    "raft_bind": Parameter("RaftBind of the member"),
    "raft_advertise": Parameter("RaftAdvertise of the member"),
    "owner": Parameter("person or program responsible for the change"),
    "reason": Parameter("reason for the change"),
    "duration": Parameter("number and unit: 30s, 10m, 2h, 1d, 1w"),
    "maintenance_key": Parameter("id of the maintenance entry", _ID),
    "hostgroup": Parameter("ProxySQL hostgroup id", _NATURAL),
    "pool": Parameter("name of a pool"),
    "tag_name": Parameter("name of a tag"),
    "tag_value": Parameter("value of a tag"),
    "attribute": Parameter("name of an attribute"),
    "value": Parameter("value of the attribute"),
    "virtual_name": Parameter("host name to use in place of the resolved one"),
    "log_file": Parameter("name of a binary log file"),
    "log_pos": Parameter("position in the binary log file", _NATURAL),
    "coordinates": Parameter("binary log coordinates, as file:position"),
    "process": Parameter("id of the connection", _ID),
    "command": Parameter("name of the command"),
    "target_host": Parameter("host to seed"),
    "source_host": Parameter("host to seed from"),
    "seed_id": Parameter("id of the seed", _ID),
}
"""The description of each path parameter, which all routes share."""


@dataclass(frozen=True, slots=True)
class Description:
    reply: Reply
    query: Mapping[str, Parameter]
    changes: bool
    """Whether the caller needs write permission."""
    is_forwarded: bool
    """Whether other nodes forward the request to the leader."""


DESCRIPTIONS: dict[Callable[..., Any], Description] = {}
"""The description of each handler, filled in by ``api.routes.routing.route``."""
