"""Looks up, starts, calls and kills actors. `actors.clients` declares the calls and their timeouts.

Every call has a timeout, and the error type describes the outcome. `UnavailableError` means that nothing was
done. `RequestUnconfirmedError` means that the call may have run, so only idempotent calls may be retried.
Exceptions raised by the remote method are re-raised in the caller.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Concatenate, Protocol, cast

import ray
from ray.exceptions import (
    ActorDiedError,
    ActorUnavailableError,
    ActorUnschedulableError,
    RayActorError,
    RayError,
    RayTaskError,
)

from actors.actor_names import LEASE_GROUP, NAMESPACE, pinned_to
from services.host.timeouts import MINIMUM_CALL_SECONDS, wait_for
from services.model.request_errors import NodeError, RequestUnconfirmedError, UnavailableError

_GCS_SECONDS = 5.0  # timeout for looking up, creating or killing an actor
_IMPORT_SECONDS = 60.0
_THREADS = ThreadPoolExecutor(max_workers=8, thread_name_prefix="ask-ray")
"""Threads reserved for calls to Ray, so that a hung Ray head does not block any other work."""


class ActorTimeoutError(RequestUnconfirmedError):
    """The actor exists but did not respond in time, because it is hung or busy."""


class Pingable(Protocol):
    """The liveness check that every actor implements."""

    async def ping(self) -> str: ...


type Method[Actor, **P, R] = Callable[[Actor], Callable[P, Coroutine[Any, Any, R]]]
"""Selects an actor's method, e.g. ``lambda topology: topology.view_of``, with parameters P and result R."""


class ActorClient[Actor: Pingable]:
    """Client for a named actor. The handle is looked up on first use, and again after the actor dies."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.silent_since = 0.0
        """The time since which liveness checks have timed out (see ``supervision``), or 0 if they succeed."""
        self._handle: Any = None

    async def call[**P, R](
        self, method: Method[Actor, P, R], seconds: float, /, *arguments: P.args, **named: P.kwargs
    ) -> R:
        handle, seconds = await self._get_handle(), max(seconds, MINIMUM_CALL_SECONDS.get())
        try:
            # The handle mirrors the actor's methods, but Ray requires calling them through ``remote``.
            reference = cast(Any, method(handle)).remote(*arguments, **named)
            return cast(R, await wait_for(asyncio.wrap_future(reference.future()), seconds))
        except TimeoutError:
            raise ActorTimeoutError(f"{self.name} did not respond within {seconds:g} s") from None
        except ActorDiedError, ActorUnschedulableError:  # unschedulable: its Ray node is gone
            self._handle = None
            raise UnavailableError(f"{self.name} is not running") from None
        except ActorUnavailableError, RayActorError:
            raise RequestUnconfirmedError(f"{self.name} is being restarted") from None
        except RayTaskError as error:
            cause = error.cause
            if isinstance(cause, ActorTimeoutError):  # this actor has replied: one of its own calls timed out
                raise RequestUnconfirmedError(str(cause)) from None
            raise (cause if isinstance(cause, Exception) else RuntimeError(str(error))) from None
        except RayError as error:
            raise RequestUnconfirmedError(f"{self.name} could not be reached: {error}") from None

    async def ping(self, seconds: float) -> str:
        """Check liveness. Return an empty string if the actor is ready, otherwise the reason."""
        return await self.call(lambda actor: actor.ping, seconds)

    async def _get_handle(self) -> Any:
        if self._handle is None:
            try:
                self._handle = await call_ray(
                    partial(ray.get_actor, self.name, NAMESPACE), f"find {self.name}"
                )
            except ValueError:
                raise UnavailableError(f"there is no actor {self.name}") from None
        return self._handle


class RemoteMethodFactory[Actor: Pingable]:
    """Builds client methods, as in ``view_of = _topology(lambda topology: topology.view_of, seconds=2)``.

    Each client method has the signature of the actor's method, so the type checker can verify every call.
    """

    def __call__[**P, R](
        self, method: Method[Actor, P, R], *, seconds: float
    ) -> Callable[Concatenate[ActorClient[Actor], P], Coroutine[Any, Any, R]]:
        def call(
            client: ActorClient[Actor], /, *arguments: P.args, **named: P.kwargs
        ) -> Coroutine[Any, Any, R]:
            return client.call(method, seconds, *arguments, **named)

        return call


async def best_effort(call: Awaitable[None]) -> None:
    """Await a call and ignore NodeError. Use this if the call is repeated or its effect is detected later."""
    with contextlib.suppress(NodeError):
        await call


def in_lease_group[F](method: F) -> F:
    """Make an actor's method run in the thread and event loop of `LEASE_GROUP`."""
    return cast(F, ray.method(concurrency_group=LEASE_GROUP)(cast(Any, method)))


async def create[**P](
    actor_class: Callable[P, Pingable], options: dict[str, Any], /, *arguments: P.args, **named: P.kwargs
) -> None:
    """Start a named actor unless it is already running. Does not wait for the actor's constructor."""
    options = dict(options)
    groups = options.pop("concurrency_groups", None)  # Ray accepts them only with the class
    remote = ray.remote(concurrency_groups=groups)(actor_class).options(**options)
    await call_ray(partial(remote.remote, *arguments, **named), f"start {options['name']}")


async def import_error_on(node_id: str, module: str) -> str:
    """Return why a Ray node cannot import a module, or "" if it can. Raises UnavailableError."""

    def try_import() -> str:  # a nested function is sent by value, so it runs without orchestray
        try:
            __import__(module)
        except Exception as error:
            return str(error) or type(error).__name__
        return ""

    task = ray.remote(max_calls=1, max_retries=0)(try_import).options(**pinned_to(node_id))
    reference = await call_ray(task.remote, "start a task")
    try:
        return str(await wait_for(asyncio.wrap_future(reference.future()), _IMPORT_SECONDS))
    except (TimeoutError, RayError) as error:
        raise UnavailableError(f"a task failed on Ray node {node_id}: {error}") from None


async def list_actor_names() -> list[str]:
    """Return the names of this node's actors that are running or starting."""
    return [str(name) for name in await call_ray(ray.util.list_named_actors, "list the actors")]


async def kill_actor(name: str, *, restart: bool = False) -> None:
    """Kill an actor if it exists. If ``restart`` is set, Ray restarts the actor."""

    def kill() -> None:
        try:
            ray.kill(ray.get_actor(name, NAMESPACE), no_restart=not restart)
        except ValueError:
            return

    await call_ray(kill, f"kill {name}")


async def kill_actor_and_wait(name: str) -> None:
    """Kill an actor permanently and wait until its name is released. Raises UnavailableError on timeout."""
    await kill_actor(name)
    deadline = time.monotonic() + _GCS_SECONDS
    while name in await list_actor_names():
        if time.monotonic() > deadline:
            raise UnavailableError(f"Ray did not kill {name} within {_GCS_SECONDS:g} s")
        await asyncio.sleep(0.05)


async def call_ray(work: Callable[[], Any], what: str) -> Any:
    """Run a blocking Ray call in a thread. Raises UnavailableError, or any non-Ray error from ``work``."""
    loop, context = asyncio.get_running_loop(), contextvars.copy_context()  # Ray tracks the caller in it
    try:
        return await wait_for(loop.run_in_executor(_THREADS, context.run, work), _GCS_SECONDS)
    except TimeoutError:
        raise UnavailableError(f"Ray did not {what} within {_GCS_SECONDS:g} s") from None
    except RayError as error:
        raise UnavailableError(f"Ray failed to {what}: {error}") from None
