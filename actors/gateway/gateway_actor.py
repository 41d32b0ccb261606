"""The gateway actor, which serves the node's HTTP API from a cache that Topology and the Leader update.

Its only state is that cache and the listening socket. If it is killed, Ray restarts it and it fetches a
snapshot from Topology. It does not serve requests until then, so clients never see a falsely empty topology.
Requests for changes are forwarded to Topology or the Leader.

Each Ray node runs one gateway. Gateways on worker nodes cannot read the configuration or the store directly.
They receive the configuration with the snapshot, and read the store through the head node's gateway.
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
from actors.gateway.on_worker import (
    copy_listener_files,
    follow_leader,
    head_store_proxy,
    listen_endpoint,
    refusing_when_stale,
    with_listener_files,
)
from actors.gateway.push import Push
from actors.handles import best_effort, in_lease_group
from actors.leadership import Lead, LeaderClock
from actors.logs import configure_logging
from actors.ray_nodes import kill_abandoned_raylet, ray_nodes
from actors.spec import Configuration, NodeSpec
from actors.supervision import ORPHAN_SECONDS
from actors.tasks import Periodic, StartFailure, retry_until_started, tune_interpreter
from services.config import Settings
from services.config.addresses import parse_listen_address
from services.host.ports import bind_tcp, bind_unix
from services.host.process_lock import ProcessLock
from services.host.processor_time import is_process_hung
from services.host.timeouts import wait_for
from services.model.request_errors import NodeError, UnavailableError
from services.model.writer_change import WriterChange
from services.node.haproxy_agent import HAProxyAgent
from services.store.backend import backend_of
from services.store.store import Store

APPLICATION = "api.app:create_app"
"""The application factory, which takes a `Node`. It is loaded by name, so actors need not import the API."""

_BIND_RETRY_SECONDS = 0.1
_FILES_SECONDS = 10.0
_BACKLOG = 512
_RAYLET_CHECK_SECONDS = 5.0
_TICK_SECONDS = 1.0  # maximum age of the Date header in responses

_log = structlog.get_logger(__name__)


class Gateway:
    """The gateway actor. ``name`` is its Ray actor name."""

    def __init__(self, spec: NodeSpec, name: str = GATEWAY) -> None:
        configure_logging()
        self._spec = spec
        self._name = name
        self._location = name.partition(":")[2]  # "head", or the address of its Ray node
        self._state = "is starting"
        self._periodic = Periodic()
        self._lock = ProcessLock(spec.folder / GATEWAY_LOCK)
        self._node: ApiNode | None = None
        self._server: Any = None
        self._agent: HAProxyAgent | None = None
        self._stopping = asyncio.Event()
        self._main_task = asyncio.ensure_future(retry_until_started(self._serve, self._failed_to_start))

    def __repr__(self) -> str:
        return f"Gateway({self._location})"

    def _failed_to_start(self, why: str) -> None:
        self._node, self._state = None, why

    async def _serve(self) -> None:
        import uvicorn

        from actors.gateway.listener import listener_options, prepare_tls

        if self._name == GATEWAY:
            await self._lock.acquire(patience=ORPHAN_SECONDS)
            settings = Configuration(self._spec).settings
            listening = await self._bind_api(settings, *settings.listen_endpoint)
        else:  # on a worker node, the bound port serves as the lock
            configuration = (await self._first_snapshot()).configuration
            assert configuration is not None, "the first push is complete"
            settings = await with_listener_files(configuration.settings)
            listening = await self._bind_api(settings, *listen_endpoint(settings, self._location))
        with listening:
            # By the time Topology returns a snapshot, it has initialized a SQLite store.
            snapshot = await self._first_snapshot()
            self._node = node = await self._create_api_node(snapshot, settings)
            module, _, factory = APPLICATION.partition(":")
            application = getattr(importlib.import_module(module), factory)(node)
            if self._name != GATEWAY:
                application = refusing_when_stale(application, node)
            config = uvicorn.Config(
                application,
                loop="none",
                log_config=None,
                access_log=False,
                timeout_graceful_shutdown=1,
                proxy_headers=False,  # otherwise any local client could spoof its address
                **listener_options(settings),
            )
            config.load()
            if config.ssl is not None:
                prepare_tls(config.ssl, settings, self._note_plain_http)
            self._server = uvicorn.Server(config)
            self._server.capture_signals = contextlib.nullcontext  # signals belong to Ray's worker
            self._server.main_loop = partial(_wait_until_stopped, self._server, self._stopping)
            agent = await self._start_agent(node, settings)
            tune_interpreter()  # this method returns only when the gateway stops
            listening.listen(_BACKLOG)
            self._state = ""
            try:
                await self._server.serve(sockets=[listening])
            finally:
                if agent is not None:
                    agent.close()
                await node.close()

    def _note_plain_http(self) -> None:
        if self._agent is not None:
            self._agent.note_plain_http()

    async def _start_agent(self, node: ApiNode, settings: Settings) -> asyncio.Server | None:
        """Start the HAProxy agent if it is configured. It runs only on the head node."""
        if self._name != GATEWAY or not settings.HAProxyAgentAddress or settings.ObserveOnly:
            return None
        host, port = parse_listen_address(settings.HAProxyAgentAddress)
        agent, topology = HAProxyAgent(node), TopologyClient()
        server = await agent.start(await self._bind(host, port, "HAProxyAgentAddress"))
        self._agent, node.agent_warnings = agent, agent.health_warnings
        node.on_change = partial(asyncio.get_running_loop().call_soon_threadsafe, agent.refresh)
        self._periodic.every(1.0, lambda: best_effort(agent.report_checks(topology.report_proxies)))
        return server

    async def _create_api_node(self, snapshot: Push, settings: Settings) -> ApiNode:
        clock = LeaderClock()
        if self._name == GATEWAY:
            store = await Store.open_when_reached(backend_of(settings), read_only=True)
            return ApiNode(self._spec, self._name, snapshot, store, clock)
        self._periodic.stop()  # stop the tasks of an earlier start attempt
        self._periodic = Periodic()
        self._periodic.run(partial(follow_leader, self._name, clock))
        self._periodic.every(_RAYLET_CHECK_SECONDS, self._watch_own_ray_node)
        if settings.UseSSL:
            self._periodic.every(_FILES_SECONDS, lambda: best_effort(copy_listener_files()))
        return ApiNode(self._spec, self._name, snapshot, head_store_proxy(), clock)

    @staticmethod
    async def _watch_own_ray_node() -> None:
        kill_abandoned_raylet(await ray_nodes())  # Topology does this on the head

    async def _first_snapshot(self) -> Push:
        topology = TopologyClient()
        while True:
            try:
                return await topology.first_snapshot(self._name)
            except NodeError as error:
                self._state = f"is waiting for the topology: {error}"
                await asyncio.sleep(_BIND_RETRY_SECONDS)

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
        """Bind to the address, retrying until it is free. The caller listens once it can serve requests."""
        while True:
            try:
                return bind_tcp(host, port)
            except OSError as error:
                self._state = StartFailure(f"cannot listen on {host}:{port}: {error.strerror} ({key})")
                await asyncio.sleep(_BIND_RETRY_SECONDS)

    async def ping(self) -> str:
        """Return an empty string if the gateway is serving requests, otherwise the reason."""
        return self._state

    async def hangs(self, pid: int) -> bool:
        """Return whether a process on this host is hung. Topology calls this from another host."""
        return await is_process_hung(pid)

    async def push(self, push: Push) -> int:
        """Apply a push, and return the number of the gateway's latest applied push.

        Raises UnavailableError while the gateway is starting, so that the sender keeps the events.
        """
        return self._require_node().accept(push)

    async def announce_writer(self, change: WriterChange, sent_at: float) -> None:
        """Pass the Leader's notice to the HAProxy agent. Both run on the head, and so share a clock."""
        if self._agent is not None:
            self._agent.announce(change, sent_at)

    @in_lease_group
    async def lead(self, lead: Lead) -> None:
        """Update the election state. A separate thread keeps HTTP load from delaying lease renewals."""
        self._require_node().lead(lead)

    @in_lease_group
    async def heartbeat(self) -> None:
        """Show that this Ray node is alive. A separate thread keeps HTTP load from delaying the reply."""

    async def read(self, part: str, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
        """Call a `Store` method on behalf of a worker node's gateway. Raises StoreError."""
        return await getattr(getattr(self._require_node().store, part), method)(*arguments, **named)

    async def reload(self) -> tuple[str, ...]:
        """Reload the configuration for ``orchestray reload``. The API's access rules do not apply."""
        return await self._require_node().reload_configuration()

    def _require_node(self) -> ApiNode:
        if self._node is None:
            raise UnavailableError(f"the gateway {self._state}")
        return self._node

    async def stop(self) -> None:
        self._periodic.stop()
        if self._server is not None:
            self._server.should_exit = True
            self._stopping.set()
            await asyncio.wait({self._main_task}, timeout=2.0)


async def _wait_until_stopped(server: Any, stopping: asyncio.Event) -> None:
    """Wait until the server stops. This replaces uvicorn's main loop, which wakes ten times a second."""
    while not await server.on_tick(0):
        with contextlib.suppress(TimeoutError):
            await wait_for(stopping.wait(), _TICK_SECONDS)
