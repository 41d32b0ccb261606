"""The `Call` that each handler gets: its request, the node, and replies in the forms of the API.

A handler returns a `Response`, or raises `BadRequestError` or a `NodeError`, which become the ``ERROR``
envelope.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Any

from fastapi import APIRouter, Depends, Request
from starlette.responses import Response

from api.auth import Caller, why_not_change
from api.change_rate import ChangeRate
from api.exposition.requests import RequestTotals
from api.replies import JsonText, SnapshotCache, cached, envelope, enveloped
from api.routes.descriptions import DESCRIPTIONS
from api.stream import Broadcast
from api.web_files import WebFiles
from api.wire.instance_cache import InstanceJsonCache
from api.wire.instances import instance_to_wire
from services.config import Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.lookup import (
    cluster_by_alias,
    find_cluster,
    partial_name_key,
    short_name_key,
)
from services.model.topology.tree import Cluster, Topology
from services.node.interface import Node
from services.recovery.failover.outlooks import Outlooks
from services.views.overview import Overviews
from services.views.recoveries import RecoveryLines

__all__ = ["Api", "BadRequestError", "Call", "ToCall", "TooManyChangesError", "UnauthorizedError"]

_NUMBER = re.compile(r"[0-9]{1,18}")


class BadRequestError(Exception):
    """The request is invalid; the text goes into the ``ERROR`` envelope."""


class UnauthorizedError(Exception):
    """The caller may not do that; the text starts with ``Unauthorized``."""


class TooManyChangesError(Exception):
    """The caller has to wait."""


@dataclass(slots=True)
class Api:
    """The state of the application."""

    node: Node
    url_prefix: str = ""
    """``/prefix``, or empty."""
    message_prefix: str = ""
    """Put before every message of an envelope (PrependMessagesWithOrcIdentity)."""
    cache: SnapshotCache = field(default_factory=SnapshotCache)
    texts: InstanceJsonCache = field(default_factory=InstanceJsonCache)
    outlooks: Outlooks = field(default_factory=Outlooks)
    overviews: Overviews = field(init=False)
    broadcast: Broadcast = field(init=False)
    files: WebFiles = field(init=False)
    recovery_lines: RecoveryLines = field(default_factory=RecoveryLines)
    served: list[tuple[str, APIRouter]] = field(default_factory=list)
    """The routers, each with the prefix of its paths."""
    requests: RequestTotals = field(default_factory=RequestTotals)
    change_rate: ChangeRate = field(default_factory=ChangeRate)
    waiting: int = 0
    """The number of requests that are waiting for events."""

    def __post_init__(self) -> None:
        self.overviews = Overviews(self.outlooks)
        self.broadcast = Broadcast(self.node, self.overviews)
        self.files = WebFiles(self.url_prefix)


class Call:
    """One request, with the node and its settings at the time of the request."""

    def __init__(self, request: Request) -> None:
        api: Api = request.app.state.api
        self.request = request
        self.api = api
        self.node = api.node
        self.settings: Settings = api.node.settings

    @cached_property
    def topology(self) -> Topology:
        """The snapshot for the whole call, fetched when it is first needed."""
        return self.node.topology

    @property
    def caller(self) -> Caller:
        caller: Caller = self.request.state.caller
        return caller

    @property
    def owner(self) -> str:
        """The caller as audits name it."""
        return self.caller.user or self.caller.front_host or self.node.status().hostname

    @property
    def address(self) -> str:
        """Of the caller; of the last proxy, unless that is one of ``AuthProxies``."""
        client = self.request.client
        return self.caller.peer or (client.host if client else "")

    @property
    def by(self) -> str:
        """Who sent the request and from where, for the audit."""
        return " from ".join(part for part in (self.caller.user, self.address) if part)

    def param(self, name: str) -> str:
        """A path parameter that not all paths of the handler have; empty if this path does not."""
        return str(self.request.path_params.get(name, ""))

    def query(self, name: str) -> str:
        """A parameter of the query, which the route must declare; empty if it is missing."""
        description = DESCRIPTIONS.get(self.request.scope["endpoint"])
        assert description is None or name in description.query, f"{name} is not declared"
        return self.request.query_params.get(name, "")

    def ok(self, message: str, details: Any = None) -> Response:
        return envelope("OK", self.api.message_prefix + message, details)

    def error(self, message: str, details: Any = None) -> Response:
        return envelope("ERROR", self.api.message_prefix + message, details)

    def cached(self, key: Hashable, build: Callable[[], Any]) -> Response:
        """A reply that is made once for this snapshot, analysis and settings, and depends on nothing else."""
        made_of = (self.topology, self.node.analysis, self.settings)
        return cached(self.request, self.api.cache.get(made_of, key, build))

    def cached_ok(self, key: Hashable, message: str, build: Callable[[], Any]) -> Response:
        """As `cached`, in an envelope; the message must be the same for the same key."""
        message = self.api.message_prefix + message
        return self.cached(key, lambda: enveloped("OK", message, build()))

    def instances(self, found: Iterable[Instance]) -> JsonText:
        """A list of instances of this snapshot, as JSON."""
        texts = self.api.texts.of(self.topology)
        return JsonText(f"[{','.join(map(texts.__getitem__, (one.key for one in found)))}]")

    def wire(self, found: Instance) -> dict[str, Any]:
        """An instance that was read for this call, and may be newer than that of the snapshot."""
        return instance_to_wire(found, self.node.topology.now)

    def instance(self, found: Instance) -> JsonText:
        return JsonText(self.api.texts.of(self.topology)[found.key])

    @property
    def _is_forwarded(self) -> bool:
        description = DESCRIPTIONS.get(self.request.scope["endpoint"])
        return description is not None and description.is_forwarded

    def key(self, host: str, port: str, *, whole: bool = False) -> InstanceKey:
        """The instance for ``:host/:port``.

        Reads accept a part of the host name. ``whole`` names are needed for changes: always for those that
        the acting node carries out.

        Raises BadRequestError if the port is not one.
        """
        if not _NUMBER.fullmatch(port) or not 1 <= int(port) <= 65535:
            raise BadRequestError(f"Invalid port: {port}")
        if host.startswith("[") and host.endswith("]"):  # an IPv6 address as it is written before a port
            host = host[1:-1]
        find_key = short_name_key if whole or self._is_forwarded else partial_name_key
        return find_key(self.topology, InstanceKey(host, int(port)))

    def cluster(self, hint: str) -> Cluster:
        """The cluster for ``:clusterHint``. Raises BadRequestError if there is none."""
        default_port = self.settings.DefaultInstancePort
        cluster = find_cluster(self.topology, hint, default_port, exactly=self._is_forwarded)
        if cluster is None:
            raise BadRequestError(f"Unable to determine cluster name by hint: {hint}")
        return cluster

    def cluster_of(self, host: str, port: str) -> Cluster:
        """The cluster of the instance for ``:host/:port``."""
        key = self.key(host, port)
        cluster = self.topology.cluster_of(key)
        if cluster is None:
            raise BadRequestError(f"Unable to determine cluster name by hint: {key}")
        return cluster

    def cluster_by_alias(self, alias: str) -> Cluster:
        cluster = cluster_by_alias(self.topology, alias)
        if cluster is None:
            raise BadRequestError(f"No cluster has the alias {alias}")
        return cluster

    @staticmethod
    def number(text: str, what: str) -> int:
        """The number in a path; ``what`` it is, for the error. Raises BadRequestError if it is not one."""
        if not _NUMBER.fullmatch(text):
            raise BadRequestError(f"Not {what}: {text}")
        return int(text)

    @staticmethod
    def page(text: str) -> int:
        """A page number; 0, the first page, if the text is not a number."""
        return int(text) if _NUMBER.fullmatch(text) else 0

    def why_not_change(self) -> str:
        client = self.request.client
        listen_host, _ = self.settings.listen_endpoint
        return why_not_change(
            self.settings,
            self.caller,
            self.request.headers,
            client.host if client else None,
            (listen_host.lower(), self.node.status().hostname.lower()),
            is_post=self.request.method == "POST",
        )


async def _call(request: Request) -> Call:
    return Call(request)  # FastAPI would run a class as dependency in a thread


ToCall = Annotated[Call, Depends(_call)]
