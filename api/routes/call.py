"""Defines `Call`, which gives each route handler the request, the node, and helpers to build responses.

A handler either returns a `Response` or raises `BadRequestError`, a `NodeError` or another of the errors
that `api.app` converts to an ``ERROR`` envelope.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Any

from fastapi import APIRouter, Depends, Request
from starlette.responses import Response

from api.auth import Caller, why_change_denied
from api.change_rate import ChangeRateLimiter
from api.exposition.requests import RequestTotals
from api.failed_logins import FailedLogins
from api.local_callers import Origin
from api.replies import JsonText, SnapshotCache, cached, envelope, envelope_json
from api.routes.descriptions import DESCRIPTIONS
from api.stream import Broadcast
from api.wire.instance_cache import InstanceJsonCache
from api.wire.instances import instance_to_wire
from services.config import Settings
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.lookup import cluster_by_alias, find_cluster, partial_name_key, short_name_key
from services.model.topology.tree import Cluster, Topology
from services.node.interface import Node
from services.recovery.failover.outlooks import OutlookCache
from services.views.overview import OverviewCache
from services.views.recoveries import RecoveryLineBuilder

_WHOLE_UID = re.compile(r"[0-9]+:[0-9a-f]{64}")

_NUMBER = re.compile(r"[0-9]{1,18}")
_INSTANCES_PER_TURN = 25


class BadRequestError(Exception):
    """The request is invalid. The message is returned in an ``ERROR`` envelope."""


class UnauthorizedError(Exception):
    """The caller lacks permission for the request. The message starts with ``Unauthorized``."""


class TooManyChangesError(Exception):
    """The caller has exceeded the rate limit for changes."""


@dataclass(slots=True)
class Api:
    """The application state shared by all requests."""

    node: Node
    url_prefix: str = ""
    """The URL prefix in the form ``/prefix``, or "" if there is none."""
    message_prefix: str = ""
    """The text prepended to every envelope message (PrependMessagesWithOrcIdentity)."""
    cache: SnapshotCache = field(default_factory=SnapshotCache)
    texts: InstanceJsonCache = field(default_factory=InstanceJsonCache)
    outlooks: OutlookCache = field(default_factory=OutlookCache)
    overviews: OverviewCache = field(init=False)
    broadcast: Broadcast = field(init=False)
    recovery_lines: RecoveryLineBuilder = field(default_factory=RecoveryLineBuilder)
    served: list[tuple[str, APIRouter]] = field(default_factory=list)
    """The registered routers, each with its path prefix."""
    requests: RequestTotals = field(default_factory=RequestTotals)
    change_rate: ChangeRateLimiter = field(default_factory=ChangeRateLimiter)
    failed_logins: FailedLogins = field(init=False)
    waiting: int = 0
    """The number of requests that are waiting for events."""

    def __post_init__(self) -> None:
        self.overviews = OverviewCache(self.outlooks)
        self.broadcast = Broadcast(self.node, self.overviews)
        self.failed_logins = FailedLogins(self.node.events)


class Call:
    """The context of one request, including the node and its settings at the time of the request."""

    def __init__(self, request: Request) -> None:
        api: Api = request.app.state.api
        self.request = request
        self.api = api
        self.node = api.node
        self.settings: Settings = api.node.settings

    @cached_property
    def topology(self) -> Topology:
        """Return the topology snapshot, which is fetched on first use and kept for the whole request."""
        return self.node.topology

    @property
    def caller(self) -> Caller:
        caller: Caller = self.request.state.caller
        return caller

    @property
    def owner(self) -> str:
        """Return the caller's name for audit records."""
        return self.caller.user or self.caller.front_host or self.node.status().hostname

    @property
    def address(self) -> str:
        """Return the caller's address. Behind a proxy that is not in ``AuthProxies``, it is the proxy's."""
        client = self.request.client
        return self.caller.peer or (client.host if client else "")

    @property
    def by(self) -> str:
        """Return the caller's user name and address, for the audit log."""
        return " from ".join(part for part in (self.caller.user, self.address) if part)

    def param(self, name: str) -> str:
        """Return an optional path parameter, or "" if the matched path does not have it."""
        return str(self.request.path_params.get(name, ""))

    def query(self, name: str) -> str:
        """Return a query parameter, or "" if it is missing. The route must declare the parameter."""
        description = DESCRIPTIONS.get(self.request.scope["endpoint"])
        assert description is None or name in description.query, f"{name} is not declared"
        return self.request.query_params.get(name, "")

    def flag(self, name: str) -> bool:
        return self.query(name) == "true"

    def ok(self, message: str, details: Any = None) -> Response:
        return envelope("OK", self.api.message_prefix + message, details)

    def error(self, message: str, details: Any = None) -> Response:
        return envelope("ERROR", self.api.message_prefix + message, details)

    def cached(self, key: Hashable, build: Callable[[], Any]) -> Response:
        """Return a cached response. It must depend only on the topology snapshot, analysis and settings."""
        made_of = (self.topology, self.node.analysis, self.settings)
        return cached(self.request, self.api.cache.get(made_of, key, build))

    def cached_ok(self, key: Hashable, message: str, build: Callable[[], Any]) -> Response:
        """Return a cached response in an ``OK`` envelope. A given key must always have the same message."""
        message = self.api.message_prefix + message
        return self.cached(key, lambda: envelope_json("OK", message, build()))

    def instances(self, instances: Iterable[Instance]) -> JsonText:
        """Serialise instances from the current snapshot as a JSON list."""
        texts = self.api.texts.of(self.topology)
        return JsonText(f"[{','.join(map(texts.__getitem__, (instance.key for instance in instances)))}]")

    async def many_instances(self, instances: Iterable[Instance]) -> JsonText:
        """Serialise like `instances`, but let other requests run in between."""
        texts = self.api.texts.of(self.topology)
        pieces: list[str] = []
        for instance in instances:
            pieces.append(texts[instance.key])
            if len(pieces) % _INSTANCES_PER_TURN == 0:
                await asyncio.sleep(0)
        return JsonText(f"[{','.join(pieces)}]")

    def wire(self, instance: Instance) -> dict[str, Any]:
        """Convert a freshly read instance, which may be newer than the snapshot, to its API format."""
        return instance_to_wire(instance, self.node.topology.now)

    def instance(self, instance: Instance) -> JsonText:
        return JsonText(self.api.texts.of(self.topology)[instance.key])

    @property
    def _is_forwarded(self) -> bool:
        description = DESCRIPTIONS.get(self.request.scope["endpoint"])
        return description is not None and description.is_forwarded

    def key(self, host: str, port: str, *, whole: bool = False) -> InstanceKey:
        """Resolve the ``:host/:port`` path parameters to an instance key.

        Reads accept a partial host name. Changes require the full name: ``whole`` enforces this, and it is
        always enforced for routes that run on the leader. Raises BadRequestError if the port is invalid.
        """
        if not _NUMBER.fullmatch(port) or not 1 <= int(port) <= 65535:
            raise BadRequestError(f"Invalid port: {port}")
        if host.startswith("[") and host.endswith("]"):  # a bracketed IPv6 address
            host = host[1:-1]
        find_key = short_name_key if whole or self._is_forwarded else partial_name_key
        return find_key(self.topology, InstanceKey(host, int(port)))

    def optional_key(self, role: str) -> InstanceKey | None:
        """Resolve the ``:ROLE_host/:ROLE_port`` path parameters, or return None if the path has none."""
        host = self.param(f"{role}_host")
        return self.key(host, self.param(f"{role}_port")) if host else None

    def server(self, host: str, port: str) -> Instance:
        """Return the instance at ``:host/:port``. Raises BadRequestError if it is unknown."""
        key = self.key(host, port)
        if key not in self.topology.instances:
            raise BadRequestError(f"Cannot read instance: {key}")
        return self.topology.instances[key]

    def cluster(self, hint: str) -> Cluster:
        """Find the cluster for a ``:clusterHint``. Raises BadRequestError if no cluster matches."""
        default_port = self.settings.DefaultInstancePort
        cluster = find_cluster(self.topology, hint, default_port, exactly=self._is_forwarded)
        if cluster is None:
            raise BadRequestError(f"Unable to determine cluster name by hint: {hint}")
        return cluster

    async def whole_uid(self, text: str) -> str:
        """Complete an abbreviated UID. Raises BadRequestError if several match."""
        if _WHOLE_UID.fullmatch(text):
            return text
        matches = await self.node.store.recoveries.uids_beginning(text, limit=2)
        if len(matches) > 1 and text not in matches:
            raise BadRequestError(f"Several UIDs begin with {text}: give more of it")
        return matches[0] if len(matches) == 1 else text

    def cluster_of(self, host: str, port: str) -> Cluster:
        """Return the cluster that contains the instance at ``:host/:port``."""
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
        """Parse a numeric path parameter. Raises BadRequestError, mentioning ``what``, if it is invalid."""
        if not _NUMBER.fullmatch(text):
            raise BadRequestError(f"Not {what}: {text}")
        return int(text)

    @staticmethod
    def page(text: str) -> int:
        """Parse a page number. Return 0, the first page, if the text is not a number."""
        return int(text) if _NUMBER.fullmatch(text) else 0

    def why_not_change(self) -> str:
        origin, is_post = Origin.of(self.request.scope), self.request.method == "POST"
        return why_change_denied(self.node, self.caller, origin, is_post=is_post)


async def _create_call(request: Request) -> Call:
    return Call(request)  # FastAPI would run a class dependency in a thread


ToCall = Annotated[Call, Depends(_create_call)]
