"""Starts, adopts and stops a node's actors in a running Ray cluster."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import ray

from actors.actor_names import (
    GATEWAY,
    LEADER,
    NAMESPACE,
    TOPOLOGY,
    gateway_options,
    head_options,
    is_gateway,
    is_probe,
)
from actors.clients import GatewayClient, LeaderClient, TopologyClient
from actors.handles import ActorClient, best_effort, create, kill_actor, list_actor_names
from actors.predecessor import await_predecessor
from actors.ray_nodes import RayNode, live_nodes, own_node_id, ray_nodes
from actors.spec import Configuration, NodeSpec
from actors.tasks import StartFailure
from services.config import Settings, load
from services.host.processor_time import LoadAwareDeadline
from services.model.request_errors import NodeError, UnavailableError
from services.node.startup_checks import refuse_changed_driver, refuse_unsupported

_SINGLETONS = (TOPOLOGY, LEADER, GATEWAY)
_READY_SECONDS = 60.0
_START_FAILURE_SECONDS = 10.0  # ``up`` fails once an actor has reported a start failure for this long
_SHUTDOWN_SECONDS = 10.0


class NodeNotReadyError(Exception):
    """Some actors are not ready. The message names them and gives the reasons."""


@dataclass(frozen=True, slots=True)
class ActorState:
    name: str
    state: str  # empty if the actor is ready


def connect(address: str) -> None:
    """Attach this process to a running Ray cluster. Raises ConnectionError or ValueError."""
    # Ray puts the current directory first on the import path of this job's workers, on all hosts. Change it
    # so that they import our packages, not same-named ones from the caller's directory or another program.
    original_directory = Path.cwd()
    os.chdir(Path(__file__).resolve().parents[1])
    try:
        ray.init(address=address, namespace=NAMESPACE, log_to_driver=False, logging_level="error")
    finally:
        os.chdir(original_directory)


async def up(
    config_files: tuple[str, ...], *, strict: bool = False, ready_seconds: float = _READY_SECONDS
) -> tuple[str, ...]:
    """Start any missing actors, and wait up to ``ready_seconds`` (longer on a busy host) until all are ready.

    Running actors keep their configuration. Returns messages about the store: the data imported from
    orchestrator's backend, or a warning that the store is down. Raises ConfigurationError before anything is
    started, and NodeNotReadyError if the actors cannot be started or are not ready in time.
    """
    files = tuple(Path(file) for file in config_files)
    settings = load(files, strict=strict).settings
    refuse_unsupported(settings)
    refuse_changed_driver()
    imported: tuple[str, ...] = ()
    deadline = LoadAwareDeadline(ready_seconds)
    missing = set(_SINGLETONS) - set(await _retry(list_actor_names, deadline))
    if missing:
        _require_head(live_nodes(await _retry(ray_nodes, deadline)))
        spec = NodeSpec.make(settings.node_directory(), strict)
        if len(missing) == len(_SINGLETONS):
            imported = await _prepare(spec, files, settings)
        await _retry(partial(_create, missing, spec), deadline)
    await _await_ready(deadline)
    return imported


def _require_head(nodes: tuple[RayNode, ...]) -> None:
    """Refuse to continue on another host, because the actors read the node directory on the head."""
    for head in (node for node in nodes if node.is_head and node.id != own_node_id()):
        try:
            family = socket.AF_INET6 if ":" in head.address else socket.AF_INET
            with socket.socket(family) as local:
                local.bind((head.address, 0))
        except OSError:
            raise NodeNotReadyError(
                f"this host is a Ray worker: run `orchestray up` on {head.address}"
            ) from None


async def _retry[T](call: Callable[[], Awaitable[T]], deadline: LoadAwareDeadline) -> T:
    """Retry a call to Ray until the deadline, because a newly started head may not respond immediately."""
    while True:
        try:
            return await call()
        except UnavailableError:
            if deadline.is_over:
                raise
        await asyncio.sleep(0.1)


async def _create(names: set[str], spec: NodeSpec) -> None:
    # Imported lazily. After a head restart, Ray starts the actors itself, and this process only waits for
    # them, so it should not compete with them for CPU time.
    from actors.gateway.gateway_actor import Gateway
    from actors.leader.leader_actor import LeaderActor
    from actors.topology.topology_actor import TopologyActor

    if TOPOLOGY in names:
        await create(TopologyActor, head_options(TOPOLOGY), spec)
    if LEADER in names:
        await create(LeaderActor, head_options(LEADER), spec)
    if GATEWAY in names:
        await create(Gateway, gateway_options(GATEWAY), spec)


async def _prepare(spec: NodeSpec, files: tuple[Path, ...], settings: Settings) -> tuple[str, ...]:
    """Write the configuration and open the store before any actor starts, so that errors surface early."""
    from services.store.backend import backend_of
    from services.store.errors import StoreError, StoreUnavailableError
    from services.store.store import Store

    if holders := await asyncio.to_thread(await_predecessor, spec.folder):
        pids = ", ".join(map(str, holders))
        raise NodeNotReadyError(
            f"another orchestray node is running in {spec.folder} (processes {pids}): stop it, or give this "
            "node its own NodeDirectory"
        )
    try:
        spec.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        Configuration.begin(spec, files)
    except OSError as error:
        text = f"the node's directory {spec.folder} cannot be used: {error.strerror} (NodeDirectory)"
        raise NodeNotReadyError(text) from None
    try:
        store = await Store.open(backend_of(settings))
        try:
            return await store.imports.on_first_start(settings)
        finally:
            await store.close()
    except StoreError as error:
        if isinstance(error, StoreUnavailableError) and not settings.uses_sqlite:
            return (f"this node is monitoring, but cannot become leader until the store is up: {error}",)
        raise NodeNotReadyError(str(error)) from None


async def _await_ready(deadline: LoadAwareDeadline) -> None:
    failing: dict[str, LoadAwareDeadline] = {}
    while True:
        unready = [actor for actor in await _states(_SINGLETONS) if actor.state]
        if not unready:
            return
        failing = {
            actor.name: failing.get(actor.name) or LoadAwareDeadline(_START_FAILURE_SECONDS)
            for actor in unready
            if isinstance(actor.state, StartFailure)
        }
        expired = [limit.is_over for limit in (deadline, *failing.values())]  # each needs frequent polling
        if any(expired):
            raise NodeNotReadyError("; ".join(f"{actor.name} {actor.state}" for actor in unready))
        await asyncio.sleep(0.1)


async def status() -> tuple[ActorState, ...]:
    """Return the states of the three actors on the head node and of the gateways on worker nodes."""
    workers = sorted(name for name in await list_actor_names() if is_gateway(name) and name != GATEWAY)
    return await _states((*_SINGLETONS, *workers))


async def _states(names: tuple[str, ...]) -> tuple[ActorState, ...]:
    return tuple(await asyncio.gather(*(_state(name) for name in names)))


async def _state(name: str) -> ActorState:
    try:
        return ActorState(name, await ActorClient[Any](name).ping(2.0))
    except NodeError as error:
        return ActorState(name, str(error).removeprefix(f"{name} "))


async def reload() -> tuple[str, ...]:
    """Reload the configuration of a running node, and return the changed keys that require a restart.

    Raises NodeError. RefusedError means that the configuration is invalid and nothing was changed.
    """
    return await GatewayClient().reload()


async def down() -> None:
    """Stop all actors. The Leader releases its lease, and Topology flushes its pending writes.

    Raises NodeNotReadyError if an actor does not stop.
    """
    # Notify all actors before killing any, so that they do not restart each other.
    gateways = {GATEWAY, *(name for name in await list_actor_names() if is_gateway(name))}
    stops = (TopologyClient().stop(), LeaderClient().stop(), *(GatewayClient(gw).stop() for gw in gateways))
    await asyncio.gather(*map(best_effort, stops))
    deadline = time.monotonic() + _SHUTDOWN_SECONDS
    while True:
        left = [
            name
            for name in await list_actor_names()
            if name in _SINGLETONS or is_gateway(name) or is_probe(name)
        ]
        if not left:
            return
        if time.monotonic() > deadline:
            raise NodeNotReadyError(f"these actors did not stop: {', '.join(sorted(left))}")
        await asyncio.gather(*(kill_actor(name) for name in left))
        await asyncio.sleep(0.05)
