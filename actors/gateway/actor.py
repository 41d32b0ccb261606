"""The gateway: serves the HTTP API of the node from a cache that Topology and the Leader push to it.

Holds that cache and the listening socket, nothing else: killed, it is restarted by Ray, gets a snapshot from
Topology and serves again. It never serves before it has one, so that no client sees an empty topology that is
not empty. Changes are handed to Topology and to the Leader.

There is one on each Ray node. Those of workers have neither the configuration nor the store at hand: they get
the one with the snapshot, and read the other through the gateway of the head.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import socket
from functools import partial
from typing import Any

import structlog

from actors.actor_names import GATEWAY, GATEWAY_LOCK
from actors.clients import TopologyClient
from actors.gateway.api_node import ApiNode
from actors.gateway.on_worker import follow_leader, listen_endpoint, reads_of_the_head
from actors.gateway.push import Push
from actors.handles import in_lease_group
from actors.leadership import Lead, LeaderClock
from actors.logs import configure_logging
from actors.ray_nodes import end_abandoned_raylet, ray_nodes
from actors.spec import Configuration, NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, StartFailure, until_started
from services.config import Settings
from services.config.addresses import parse_listen_address
from services.host.ports import bind_unix
from services.host.process_lock import ProcessLock
from services.host.processor_time import hangs
from services.host.timeouts import wait_for
from services.model.request_errors import NodeError, UnavailableError
from services.node.haproxy_agent import HAProxyAgent
from services.node.interface import Node
from services.store.backend import backend_of
from services.store.store import Store

__all__ = ["Gateway", "listen"]

APPLICATION = "api.app:create_app"
"""Imported by name: the actors know of the API only that it makes an application of a `Node`."""

_BIND_RETRY_SECONDS = 0.1
_BACKLOG = 512
_RAYLET_CHECK_SECONDS = 5.0
_TICK_SECONDS = 1.0  # the replies' Date is so old at most

_log = structlog.get_logger(__name__)


class Gateway:
    """See the module. ``name`` is its name in Ray."""

    def __init__(self, spec: NodeSpec, name: str = GATEWAY) -> None:
        configure_logging()
        self._spec = spec
        self._name = name
        self._place = name.partition(":")[2]  # "head", or the address of its Ray node
        self._state = "is starting"
        self._periodic = Periodic()
        self._lock = ProcessLock(spec.folder / GATEWAY_LOCK)
        self._node: ApiNode | None = None
        self._server: Any = None
        self._stopping = asyncio.Event()
        self._main_task = asyncio.ensure_future(until_started(self._serve, self._failed_to_start))

    def __repr__(self) -> str:
        return f"Gateway({self._place})"

    def _failed_to_start(self, why: str) -> None:
        self._node, self._state = None, why

    async def _serve(self) -> None:
        import uvicorn

        from actors.gateway.listener import follow_certificates, listener_options

        if self._name == GATEWAY:
            await self._lock.acquire(patience=ORPHAN_SECONDS)
            settings = Configuration(self._spec).settings
            listening = await self._bind_api(settings, *settings.listen_endpoint)
        else:  # its port is its lock
            configuration = (await self._first_snapshot()).configuration
            assert configuration is not None, "the first push is complete"
            settings = configuration.settings
            listening = await self._bind_api(settings, *listen_endpoint(settings, self._place))
        with listening:
            # Topology has prepared a SQLite store by the time that it gives a snapshot.
            snapshot = await self._first_snapshot()
            self._node = node = await self._made(snapshot, settings)
            module, _, factory = APPLICATION.partition(":")
            application = getattr(importlib.import_module(module), factory)(_as_node(node))
            config = uvicorn.Config(
                application,
                loop="none",
                log_config=None,
                access_log=False,
                timeout_graceful_shutdown=1,
                proxy_headers=False,  # else any caller on this host could choose the address that it has
                **listener_options(settings),
            )
            config.load()
            if config.ssl is not None:
                follow_certificates(config.ssl, settings)
            self._server = uvicorn.Server(config)
            self._server.capture_signals = contextlib.nullcontext  # signals belong to Ray's worker
            self._server.main_loop = partial(_until_stopped, self._server, self._stopping)
            agent = await self._start_agent(node, settings)
            listening.listen(_BACKLOG)
            self._state = ""
            try:
                await self._server.serve(sockets=[listening])
            finally:
                if agent is not None:
                    agent.close()
                await node.close()

    async def _start_agent(self, node: Node, settings: Settings) -> asyncio.Server | None:
        """For HAProxy; on the head alone."""
        if self._name != GATEWAY or not settings.HAProxyAgentAddress or settings.ObserveOnly:
            return None
        host, port = parse_listen_address(settings.HAProxyAgentAddress)
        return await HAProxyAgent(node).start(await self._bind(host, port, "HAProxyAgentAddress"))

    async def _made(self, snapshot: Push, settings: Settings) -> ApiNode:
        clock = LeaderClock()
        if self._name == GATEWAY:
            store = await Store.open_when_reached(backend_of(settings), read_only=True)
            return ApiNode(self._spec, self._name, snapshot, store, clock)
        self._periodic.stop()  # of an earlier attempt
        self._periodic = Periodic()
        self._periodic.run(partial(follow_leader, self._name, clock))
        self._periodic.every(_RAYLET_CHECK_SECONDS, self._watch_own_ray_node)
        return ApiNode(self._spec, self._name, snapshot, reads_of_the_head(), clock)

    @staticmethod
    async def _watch_own_ray_node() -> None:
        end_abandoned_raylet(await ray_nodes())  # Topology does this on the head

    async def _first_snapshot(self) -> Push:
        topology = TopologyClient()
        while True:
            try:
                snapshot = await topology.snapshot(self._name)
            except NodeError as error:
                self._state = f"waits for the topology: {error}"
                await asyncio.sleep(_BIND_RETRY_SECONDS)
            else:
                return snapshot

    async def _bind_api(self, settings: Settings, host: str, port: int) -> socket.socket:
        while settings.ListenSocket:
            try:
                return bind_unix(settings.ListenSocket)
            except OSError as error:
                self._state = StartFailure(
                    f"cannot listen on {settings.ListenSocket}: {error.strerror} (ListenSocket)"
                )
                await asyncio.sleep(_BIND_RETRY_SECONDS)
        return await self._bind(host, port)

    async def _bind(self, host: str, port: int, key: str = "ListenAddress") -> socket.socket:
        """The listening address, as soon as it is free. Connections are accepted only when we can answer."""
        while True:
            try:
                return listen(host, port)
            except OSError as error:
                self._state = StartFailure(f"cannot listen on {host}:{port}: {error.strerror} ({key})")
                await asyncio.sleep(_BIND_RETRY_SECONDS)

    async def ping(self) -> str:
        """ "" when it serves, else why it does not."""
        return self._state

    async def hangs(self, pid: int) -> bool:
        """For Topology on another host: whether this process of our host hangs."""
        return await hangs(pid)

    async def push(self, push: Push) -> int:
        """Returns the number of the push that this gateway has then.

        Raises UnavailableError while there is nothing to show it: the events in it are not lost.
        """
        return self._serving().accept(push)

    @in_lease_group
    async def lead(self, lead: Lead) -> None:
        """Runs in its own thread: behind hundreds of HTTP requests, a renewed lease would arrive too late."""
        self._serving().lead(lead)

    async def read(self, part: str, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
        """For the gateways of workers: as `StoreReads`. Raises StoreError."""
        return await getattr(getattr(self._serving().store, part), method)(*arguments, **named)

    async def reload(self) -> tuple[str, ...]:
        """For ``orchestray reload``: as the API's, whatever its rules of access."""
        return await self._serving().reload_configuration()

    def _serving(self) -> ApiNode:
        if self._node is None:
            raise UnavailableError(f"the gateway {self._state}")
        return self._node

    async def stop(self) -> None:
        self._periodic.stop()
        if self._server is not None:
            self._server.should_exit = True
            self._stopping.set()
            await asyncio.wait({self._main_task}, timeout=2.0)


async def _until_stopped(server: Any, stopping: asyncio.Event) -> None:
    """As uvicorn's own loop, which wakes this process ten times a second."""
    while not await server.on_tick(0):
        with contextlib.suppress(asyncio.TimeoutError):
            await wait_for(stopping.wait(), _TICK_SECONDS)


def _as_node(node: ApiNode) -> Node:
    return node  # the type checker sees here that it is one


def listen(host: str, port: int) -> socket.socket:
    """A bound socket. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    # Named, because asyncio switches Nagle's algorithm off only on sockets that are declared as TCP. With
    # it, a reply on a kept connection waited 40 ms between its head and its body.
    listening = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.bind((host, port))
    except OSError:
        listening.close()
        raise
    return listening
