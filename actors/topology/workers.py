"""Admits the Ray workers that can run orchestray, and notices a silent one long before Ray does."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass

from actors.actor_names import gateway_name
from actors.clients import GatewayClient
from actors.handles import import_error_on, list_actor_names
from actors.ray_nodes import RayNode
from services.model.request_errors import NodeError

_HEARTBEAT_SECONDS = 0.25
_DISTRUST_SECONDS = 5.0
"""Reports that were delayed by a hang or a partition arrive within this time after it."""
_WARN_SECONDS = 15.0
_RECHECK_SECONDS = 120.0
_RETRY_SECONDS = 2.0


@dataclass(slots=True)
class _Worker:
    node: RayNode
    is_admitted: bool
    replied_at: float
    missed_at: float = -math.inf
    import_error: str = ""


class Workers:
    """Calls ``on_silence`` with a worker's Ray node id after each missed heartbeat."""

    def __init__(self, on_silence: Callable[[str], None]) -> None:
        self._on_silence = on_silence
        self._workers: dict[str, _Worker] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def admit(self, nodes: tuple[RayNode, ...]) -> tuple[RayNode, ...]:
        """Take the list of live Ray nodes, and return those that can run actors. Raises UnavailableError."""
        workers = {node.id: node for node in nodes if not node.is_head}
        actors = await list_actor_names() if workers.keys() - self._workers.keys() else ()
        for gone in self._workers.keys() - workers.keys():
            del self._workers[gone]
            self._tasks.pop(gone).cancel()
            self._on_silence(gone)
        for new in workers.keys() - self._workers.keys():
            node = workers[new]
            worker = self._workers[new] = _Worker(
                node, gateway_name(node.address) in actors, time.monotonic()
            )
            self._tasks[new] = asyncio.ensure_future(self._watch(worker))
        return tuple(node for node in nodes if node.is_head or self._workers[node.id].is_admitted)

    async def _watch(self, worker: _Worker) -> None:
        while not worker.is_admitted:
            with contextlib.suppress(NodeError):
                worker.import_error = await import_error_on(worker.node.id, "actors.gateway.gateway_actor")
                worker.is_admitted, worker.replied_at = not worker.import_error, time.monotonic()
            await asyncio.sleep(_RECHECK_SECONDS if worker.import_error else _RETRY_SECONDS)
        gateway = GatewayClient(gateway_name(worker.node.address))
        while True:
            try:
                await gateway.heartbeat()
            except Exception:  # Ray reports a failed start of the gateway with arbitrary types
                worker.missed_at = time.monotonic()
                self._on_silence(worker.node.id)
            else:
                worker.replied_at = time.monotonic()
            await asyncio.sleep(_HEARTBEAT_SECONDS)

    def is_trusted(self, node_id: str) -> bool:
        worker = self._workers.get(node_id)
        return worker is not None and worker.replied_at - worker.missed_at > _DISTRUST_SECONDS

    def address_of(self, node_id: str) -> str:
        worker = self._workers.get(node_id)
        return worker.node.address if worker is not None else node_id

    def warnings(self) -> list[str]:
        warnings = []
        for worker in self._workers.values():
            name = f"Ray worker {worker.node.address}"
            if worker.import_error:
                warnings.append(f"{name} is not used ({worker.import_error}): install orchestray there")
            elif time.monotonic() - worker.replied_at > _WARN_SECONDS:
                warnings.append(f"{name} does not respond, so it polls no servers: restart Ray there")
        return sorted(warnings)

    def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
