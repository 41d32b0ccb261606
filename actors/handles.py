"""Finding, starting, calling and ending actors. The calls themselves, with their time-outs: `actors.clients`.

Every call has a bound, and its error says what the failure means. `UnavailableError`: nothing was done.
`RequestUnconfirmedError`: it may have been done, so only what may be repeated is called again. An exception
that the called method raises is raised here too.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast

import ray
from ray.exceptions import (
    ActorDiedError,
    ActorUnavailableError,
    ActorUnschedulableError,
    RayActorError,
    RayError,
    RayTaskError,
)

from actors.actor_names import LEASE_GROUP, NAMESPACE
from services.host.timeouts import wait_for
from services.model.request_errors import NodeError, RequestUnconfirmedError, UnavailableError

__all__ = [
    "ActorClient",
    "CallsOf",
    "NoAnswerError",
    "ask_ray",
    "best_effort",
    "create",
    "end",
    "end_and_wait",
    "in_lease_group",
    "names_in_use",
]

_GCS_SECONDS = 5.0  # finding, creating or ending an actor
_THREADS = ThreadPoolExecutor(max_workers=8, thread_name_prefix="ask-ray")
"""Only for calls to Ray: if its head hangs, they block, and nothing else needs them."""


class NoAnswerError(RequestUnconfirmedError):
    """The actor is there and did not answer in time: it hangs, or is busy for too long."""


class Pinged(Protocol):
    """What every actor has."""

    async def ping(self) -> str: ...


P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F")
Actor = TypeVar("Actor", bound=Pinged)
Method = Callable[[Actor], Callable[P, Coroutine[Any, Any, R]]]
"""Names a method of an actor: ``lambda topology: topology.view_of``. P are its arguments, R is its result."""


class ActorClient(Generic[Actor]):
    """An actor, by name. Its handle is looked up when first needed and after the actor died."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.silent_since = 0.0
        """Since when liveness calls are unanswered (``supervision``); 0: they are answered."""
        self._handle: Any = None

    async def call(
        self, method: Method[Actor, P, R], seconds: float, /, *arguments: P.args, **named: P.kwargs
    ) -> R:
        """Call and wait for the reply for so many seconds at most."""
        handle = await self._found()
        try:
            # The handle has the actor's methods; Ray wants them called by ``remote``.
            reference = cast(Any, method(handle)).remote(*arguments, **named)
            return cast(R, await wait_for(asyncio.wrap_future(reference.future()), seconds))
        except asyncio.TimeoutError:
            raise NoAnswerError(f"{self.name} did not respond within {seconds:g} s") from None
        except (
            ActorDiedError,
            ActorUnschedulableError,
        ):  # the latter: with its Ray node
            self._handle = None
            raise UnavailableError(f"{self.name} is not running") from None
        except (ActorUnavailableError, RayActorError):
            raise RequestUnconfirmedError(f"{self.name} is being restarted") from None
        except RayTaskError as error:
            cause = error.cause
            raise (cause if isinstance(cause, Exception) else RuntimeError(str(error))) from None
        except RayError as error:
            raise RequestUnconfirmedError(f"{self.name} cannot be called: {error}") from None

    async def ping(self, seconds: float) -> str:
        """The liveness call: "" if the actor works, else why it does not."""
        return await self.call(lambda actor: actor.ping, seconds)

    async def _found(self) -> Any:
        if self._handle is None:
            try:
                self._handle = await ask_ray(
                    partial(ray.get_actor, self.name, NAMESPACE), f"find {self.name}"
                )
            except ValueError:
                raise UnavailableError(f"there is no actor {self.name}") from None
        return self._handle


class CallsOf(Generic[Actor]):
    """Makes the methods of a client class: ``view_of = _call(lambda topology: topology.view_of, seconds=2)``.

    Arguments and result are those of the actor's method, so that the type checker compares each call with it.
    """

    def __call__(
        self, method: Method[Actor, P, R], *, seconds: float
    ) -> Callable[Concatenate[ActorClient[Actor], P], Coroutine[Any, Any, R]]:
        def call(
            client: ActorClient[Actor], /, *arguments: P.args, **named: P.kwargs
        ) -> Coroutine[Any, Any, R]:
            return client.call(method, seconds, *arguments, **named)

        return call


async def best_effort(call: Awaitable[None]) -> None:
    """Await a call whose failure does no harm, because it is repeated or its effect found out otherwise."""
    with contextlib.suppress(NodeError):
        await call


def in_lease_group(method: F) -> F:
    """Run an actor's method in the thread and event loop of `LEASE_GROUP`."""
    return cast(F, ray.method(concurrency_group=LEASE_GROUP)(cast(Any, method)))


async def create(
    actor_class: Callable[P, Pinged], options: dict[str, Any], /, *arguments: P.args, **named: P.kwargs
) -> None:
    """Start a named actor, or find it running. Returns before its constructor has run."""
    options = dict(options)
    groups = options.pop("concurrency_groups", None)  # Ray accepts them only with the class
    remote = ray.remote(concurrency_groups=groups)(actor_class).options(**options)
    await ask_ray(partial(remote.remote, *arguments, **named), f"start {options['name']}")


async def names_in_use() -> list[str]:
    """The names of all actors of the node that live or are being started."""
    return [str(name) for name in await ask_ray(ray.util.list_named_actors, "list the actors")]


async def end(name: str, *, restart: bool = False) -> None:
    """Kill an actor; with ``restart`` Ray starts it again. One that is not there is no error."""

    def kill() -> None:
        try:
            ray.kill(ray.get_actor(name, NAMESPACE), no_restart=not restart)
        except ValueError:
            return

    await ask_ray(kill, f"end {name}")


async def end_and_wait(name: str) -> None:
    """Kill an actor for good, and wait until its name is free. Raises UnavailableError if that takes long."""
    await end(name)
    deadline = time.monotonic() + _GCS_SECONDS
    while name in await names_in_use():
        if time.monotonic() > deadline:
            raise UnavailableError(f"Ray did not end {name} within {_GCS_SECONDS:g} s")
        await asyncio.sleep(0.05)


async def ask_ray(work: Callable[[], Any], what: str) -> Any:
    """Make a blocking call to Ray in a thread. Raises UnavailableError, or what ``work`` itself raises."""
    loop, context = asyncio.get_running_loop(), contextvars.copy_context()  # Ray keeps the caller there
    try:
        return await wait_for(loop.run_in_executor(_THREADS, context.run, work), _GCS_SECONDS)
    except asyncio.TimeoutError:
        raise UnavailableError(f"Ray did not {what} within {_GCS_SECONDS:g} s") from None
    except RayError as error:
        raise UnavailableError(f"Ray did not {what}: {error}") from None
