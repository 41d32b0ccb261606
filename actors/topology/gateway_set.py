"""Updates and supervises the gateways, one per Ray node.

The head node always has a gateway. Worker gateways are stateless, and start and stop with their Ray nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from actors.actor_names import GATEWAY, gateway_name, gateway_options
from actors.clients import GatewayClient
from actors.events import EVENTS_KEPT, EventRecord
from actors.gateway.gateway_actor import Gateway
from actors.gateway.push import Push
from actors.handles import create, kill_actor
from actors.ray_nodes import RayNode
from actors.spec import NodeSpec
from actors.supervision import ActivityTracker, LockHolder, StartupTracker, supervise_actor
from actors.tasks import Periodic
from actors.topology.pushes import PushBuilder, State
from services.model.request_errors import NodeError
from services.monitoring.measuring.samples import Samples

_BATCH_SECONDS = 0.25  # changes are collected for this long before they are pushed
_RETRY_SECONDS = 0.2
_PING_SECONDS = 2.0
_NEW_WORKER_SECONDS = 1.0  # maximum delay before a new worker's gateway is started
_REMOTE_TIMEOUT_FACTOR = 3
_log = structlog.get_logger(__name__)


class _Feed:
    """Queues updates for one gateway and pushes them."""

    def __init__(self, gateway: GatewayClient, pushes: PushBuilder, gather: Callable[[], None]) -> None:
        self.gateway = gateway
        self.measured = Samples()
        self.pushes = pushes
        self._collect_samples = gather
        self._events: deque[EventRecord] = deque(maxlen=EVENTS_KEPT)
        self._dirty = asyncio.Event()
        self.started = StartupTracker()
        self.signs = ActivityTracker()

    def changed(self, *events: EventRecord) -> None:
        self._events.extend(events)
        self._dirty.set()

    async def run(self) -> None:
        while True:
            await self._dirty.wait()
            await asyncio.sleep(_BATCH_SECONDS)
            self._dirty.clear()
            events = tuple(self._events)
            self._events.clear()
            self._collect_samples()
            measured = self.measured.take()  # lost if the push fails; events are not
            try:
                await self._push(events, measured)
            except Exception as error:
                if not isinstance(error, NodeError):
                    _log.exception("failed to push an update to a gateway", gateway=self.gateway.name)
                self._events = deque((*events, *self._events), EVENTS_KEPT)
                await self._wait_until_serving()
                self._dirty.set()

    async def _wait_until_serving(self) -> None:
        """A gateway that is starting would unpack a full push only to reject it, and so start even later."""
        while True:
            await asyncio.sleep(_RETRY_SECONDS)
            with contextlib.suppress(NodeError):
                if not await self.gateway.ping(_PING_SECONDS):
                    return

    async def _push(self, events: tuple[EventRecord, ...], measured: Samples) -> None:
        push = self.pushes.next(events, measured)
        applied = await self.gateway.push(push)
        self.signs.seen()
        self.started.worked = True
        self.pushes.confirm(applied)
        if applied < push.number:  # the gateway restarted or requested a snapshot in the meantime
            self.pushes.confirm(await self.gateway.push(self.pushes.next()))


async def _is_silent_for(gateway: GatewayClient, seconds: float) -> bool:
    """Return whether a remote gateway timed out. Its limit is longer, as its CPU usage is not visible."""
    return time.monotonic() - gateway.silent_since >= seconds


async def _restart_unless_starting(feed: _Feed) -> None:
    if feed.started.may_be_killed:
        feed.started = StartupTracker()
        await kill_actor(feed.gateway.name, restart=True)


class GatewaySet:
    """The gateways of one Topology ``run``. ``state`` returns the state to push, ``measured`` new samples."""

    def __init__(
        self,
        spec: NodeSpec,
        run: str,
        state: Callable[[], State],
        measured: Callable[[], Samples],
        periodic: Periodic,
    ) -> None:
        self._spec = spec
        self._run, self._numbers, self._state = run, itertools.count(1), state
        self._measured = measured
        self._periodic = periodic
        self._head = self._create_feed(GATEWAY)
        self._workers: dict[str, tuple[RayNode, _Feed, asyncio.Task[None]]] = {}

    def _create_feed(self, gateway: str) -> _Feed:
        pushes = PushBuilder(self._run, self._numbers, self._state)
        return _Feed(GatewayClient(gateway), pushes, self._collect_samples)

    def snapshot(self, gateway: str, number: int) -> Push:
        """Return the push that updates a gateway from push ``number``, or a full snapshot if that is 0."""
        feed = next((feed for feed in self._feeds() if feed.gateway.name == gateway), None)
        if feed is None:  # its Ray node has only just joined
            return PushBuilder(self._run, self._numbers, self._state).next()
        feed.pushes.confirm(number)
        return feed.pushes.next()

    def start(self) -> None:
        self._periodic.run(self._head.run)

    def changed(self, *events: EventRecord) -> None:
        """Schedule a push to all gateways, including the given events."""
        for feed in self._feeds():
            feed.changed(*events)

    def _feeds(self) -> tuple[_Feed, ...]:
        return self._head, *(feed for _, feed, _ in self._workers.values())

    def _collect_samples(self) -> None:
        measured = self._measured()
        for feed in self._feeds():
            feed.measured.extend(measured)

    def found(self, nodes: tuple[RayNode, ...]) -> None:
        """Update the set of gateways so that each live worker node has one."""
        workers = {node.address: node for node in nodes if not node.is_head}
        for address in set(self._workers) - set(workers):
            _, _, task = self._workers.pop(address)
            task.cancel()  # the gateway died with its Ray node
        for address, node in workers.items():
            known = self._workers.get(address)
            if known is None:
                feed = self._create_feed(gateway_name(address))
                self._workers[address] = node, feed, asyncio.ensure_future(feed.run())
            elif known[0].id != node.id:
                self._workers[address] = node, *known[1:]

    async def watch(self, head_process: LockHolder) -> None:
        """Wait until a gateway stops accepting its regular pushes, then start it or replace it if hung."""
        while (left := min(feed.signs.left_seconds for feed in self._feeds())) > 0:  # noqa: ASYNC110
            await asyncio.sleep(min(left, _NEW_WORKER_SECONDS))
        patience = head_process.patience
        checks = [self._watch(self._head, "", patience, head_process.end, head_process.hangs)]
        for node, feed, _ in self._workers.values():
            restart = partial(_restart_unless_starting, feed)
            is_hanging = partial(_is_silent_for, feed.gateway, _REMOTE_TIMEOUT_FACTOR * patience)
            checks.append(self._watch(feed, node.id, patience, restart, is_hanging))
        await asyncio.gather(*checks)

    async def _watch(
        self,
        feed: _Feed,
        node_id: str,
        patience: float,
        replace: Callable[[], Awaitable[None]],
        is_hanging: Callable[[], Awaitable[bool]],
    ) -> None:
        if feed.signs.left_seconds > 0:
            return
        name = feed.gateway.name

        async def start() -> None:
            feed.started = StartupTracker()
            await create(Gateway, gateway_options(name, node_id), self._spec, name)

        try:
            if await supervise_actor(
                feed.gateway, patience=patience, start=start, replace=replace, is_hanging=is_hanging
            ):
                feed.started.worked = True
        except NodeError as error:
            _log.warning("failed to start or replace a gateway", gateway=name, reason=str(error))

    def stop(self) -> None:
        for _, _, task in self._workers.values():
            task.cancel()
