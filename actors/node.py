"""Starting, adopting and stopping a node's actors in a running Ray cluster."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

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
from actors.handles import ActorClient, best_effort, create, end, names_in_use
from actors.predecessor import await_predecessor
from actors.spec import Configuration, NodeSpec
from actors.tasks import StartFailure
from services.config import Settings, load
from services.host.processor_time import LoadAwareDeadline
from services.model.request_errors import NodeError, UnavailableError
from services.node.startup_checks import refuse_unsupported

__all__ = ["ActorState", "NodeNotReadyError", "connect", "down", "reload", "status", "up"]

T = TypeVar("T")

_SINGLETONS = (TOPOLOGY, LEADER, GATEWAY)
_READY_SECONDS = 60.0
_UNABLE_SECONDS = 10.0  # after an actor has reported for so long that it cannot work, ``up`` fails
_GONE_SECONDS = 10.0


class NodeNotReadyError(Exception):
    """Not all actors work; the text names those that do not, and the reasons."""


@dataclass(frozen=True, slots=True)
class ActorState:
    name: str
    state: str  # "" when it works


def connect(address: str) -> None:
    """Attach this process to a running Ray cluster. Raises ConnectionError or ValueError."""
    # Ray puts the current folder first on the import path of this job's workers, on all hosts. So they find
    # our packages, and not those of the same names that the caller's folder or another program has.
    here = Path.cwd()
    os.chdir(Path(__file__).resolve().parents[1])
    try:
        ray.init(address=address, namespace=NAMESPACE, log_to_driver=False, logging_level="error")
    finally:
        os.chdir(here)


async def up(
    config_files: tuple[str, ...], *, strict: bool = False, ready_seconds: float = _READY_SECONDS
) -> tuple[str, ...]:
    """Start the actors that do not run yet, and wait until all work: ``ready_seconds``, more on a busy host.

    Returns sentences about the store: what was imported from orchestrator's, or that it is down.

    Actors that run already keep their configuration. Raises ConfigurationError before anything is started,
    and NodeNotReadyError if the actors cannot be started or do not work in time.
    """
    files = tuple(Path(file) for file in config_files)
    settings = load(files, strict=strict).settings
    refuse_unsupported(settings)
    imported: tuple[str, ...] = ()
    patience = LoadAwareDeadline(ready_seconds)
    missing = set(_SINGLETONS) - set(await _retried(names_in_use, patience))
    if missing:
        spec = NodeSpec.make(settings.node_directory(), strict)
        if len(missing) == len(_SINGLETONS):
            imported = await _prepare(spec, files, settings)
        await _retried(partial(_create, missing, spec), patience)
    await _await_ready(patience)
    return imported


async def _retried(call: Callable[[], Awaitable[T]], patience: LoadAwareDeadline) -> T:
    """Repeat a call to Ray until it succeeds: a head that has just been started may not answer at once."""
    while True:
        try:
            return await call()
        except UnavailableError:
            if patience.is_over:
                raise
        await asyncio.sleep(0.1)


async def _create(names: set[str], spec: NodeSpec) -> None:
    # Imported only when needed: after a restart of the head Ray starts the actors itself, and this process,
    # which only waits for them, should leave the processors to them.
    from actors.gateway.actor import Gateway
    from actors.leader.actor import LeaderActor
    from actors.topology.actor import TopologyActor

    if TOPOLOGY in names:
        await create(TopologyActor, head_options(TOPOLOGY), spec)
    if LEADER in names:
        await create(LeaderActor, head_options(LEADER), spec)
    if GATEWAY in names:
        await create(Gateway, gateway_options(GATEWAY), spec)


async def _prepare(spec: NodeSpec, files: tuple[Path, ...], settings: Settings) -> tuple[str, ...]:
    """Write the configuration and open the store before any actor is started, so that errors show at once."""
    from services.store.backend import backend_of
    from services.store.errors import StoreError, StoreUnavailableError
    from services.store.store import Store

    if holders := await asyncio.to_thread(await_predecessor, spec.folder):
        pids = ", ".join(map(str, holders))
        raise NodeNotReadyError(
            f"another orchestray node works in {spec.folder} (processes {pids}): stop it, or give this one "
            "its own NodeDirectory"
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
            return (f"this node monitors, but cannot lead until its store works: {error}",)
        raise NodeNotReadyError(str(error)) from None


async def _await_ready(patience: LoadAwareDeadline) -> None:
    unable: dict[str, LoadAwareDeadline] = {}
    while True:
        troubled = [actor for actor in await _states(_SINGLETONS) if actor.state]
        if not troubled:
            return
        unable = {
            actor.name: unable.get(actor.name) or LoadAwareDeadline(_UNABLE_SECONDS)
            for actor in troubled
            if isinstance(actor.state, StartFailure)
        }
        over = [one.is_over for one in (patience, *unable.values())]  # a list: each must be polled often
        if any(over):
            raise NodeNotReadyError("; ".join(f"{actor.name} {actor.state}" for actor in troubled))
        await asyncio.sleep(0.1)


async def status() -> tuple[ActorState, ...]:
    """The states of the head's three actors and of the workers' gateways."""
    workers = sorted(name for name in await names_in_use() if is_gateway(name) and name != GATEWAY)
    return await _states((*_SINGLETONS, *workers))


async def _states(names: tuple[str, ...]) -> tuple[ActorState, ...]:
    return tuple(await asyncio.gather(*(_state(name) for name in names)))


async def _state(name: str) -> ActorState:
    try:
        return ActorState(name, await ActorClient[Any](name).ping(2.0))
    except NodeError as error:
        return ActorState(name, str(error).removeprefix(f"{name} "))


async def reload() -> tuple[str, ...]:
    """Have a running node read its configuration again; returns the changed keys that need a restart.

    Raises NodeError: RefusedError if the configuration is not valid, and then nothing has changed.
    """
    return await GatewayClient().reload()


async def down() -> None:
    """Stop the actors. The Leader releases its lease, Topology writes what is not stored yet.

    Raises NodeNotReadyError if one is left.
    """
    # First notify all of them, so that none restarts another.
    gateways = {GATEWAY, *(name for name in await names_in_use() if is_gateway(name))}
    stops = (TopologyClient().stop(), LeaderClient().stop(), *(GatewayClient(one).stop() for one in gateways))
    await asyncio.gather(*map(best_effort, stops))
    deadline = time.monotonic() + _GONE_SECONDS
    while True:
        left = [
            name for name in await names_in_use() if name in _SINGLETONS or is_gateway(name) or is_probe(name)
        ]
        if not left:
            return
        if time.monotonic() > deadline:
            raise NodeNotReadyError(f"still there: {', '.join(sorted(left))}")
        await asyncio.gather(*(end(name) for name in left))
        await asyncio.sleep(0.05)
