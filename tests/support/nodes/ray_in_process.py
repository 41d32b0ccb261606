"""Takes the place of Ray: the real actors run as objects in one event loop, and never crash."""

from __future__ import annotations

import asyncio
import pickle
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import Context, ContextVar
from typing import Any

import ray
from ray.exceptions import ActorDiedError, RayTaskError

_OWNER: ContextVar[object] = ContextVar("the actor that a task belongs to")


def _sent(value: Any) -> Any:
    """Copy a value as a call does, so that no two actors share an object."""
    return pickle.loads(pickle.dumps(value))


class _Actor:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop, self.is_killed = loop, False
        self.instance: Any = None
        self._calls: set[asyncio.Task[None]] = set()

    def soon(self, work: Callable[[], object]) -> None:
        context = Context()
        context.run(_OWNER.set, self)
        self.loop.call_soon_threadsafe(work, context=context)

    def call(self, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Future[Any]:
        reply: Future[Any] = Future()
        reply.set_running_or_notify_cancel()  # a caller's timeout does not end the call

        async def run() -> None:
            try:
                if self.is_killed:
                    raise asyncio.CancelledError  # noqa: TRY301
                reply.set_result(_sent(await getattr(self.instance, method)(*arguments, **named)))
            except asyncio.CancelledError:
                reply.set_exception(ActorDiedError())
            except Exception as error:
                reply.set_exception(RayTaskError(method, "", _sent(error), "actor", 1, "here"))

        def start() -> None:
            self._calls.add(task := asyncio.ensure_future(run()))
            task.add_done_callback(self._calls.discard)

        self.soon(start)
        return reply

    def kill(self) -> None:
        self.is_killed = True
        for task in asyncio.all_tasks():
            if task.get_context().get(_OWNER) is self:
                task.cancel()


class _Call:
    def __init__(self, actor: _Actor, method: str) -> None:
        self._actor, self._method = actor, method

    def remote(self, *arguments: Any, **named: Any) -> _Call:
        self._future = self._actor.call(self._method, *_sent((arguments, named)))
        return self

    def future(self) -> Future[Any]:
        return self._future


class _Handle:
    def __init__(self, name: str, actor: _Actor, calls: Counter[str]) -> None:
        self._name, self._actor, self._calls = name, actor, calls

    def __getattr__(self, method: str) -> _Call:
        self._calls[method] += 1
        return _Call(self._actor, method)


class _RemoteClass:
    """Imitates the actor class that ``ray.remote`` returns."""

    def __init__(self, fake_ray: RayInProcess, actor_class: Any) -> None:
        self._fake_ray, self._class = fake_ray, actor_class

    def options(self, *, name: str, **_others: Any) -> _RemoteClass:
        self._name = name
        return self

    def remote(self, *arguments: Any) -> None:
        self._fake_ray.start(self._name, self._class, _sent(arguments))


class RayInProcess:
    """Replaces Ray's functions through ``patch``. ``calls`` counts the calls of each method."""

    def __init__(self, patch: Callable[[object, str, Any], None], loop: asyncio.AbstractEventLoop) -> None:
        self.calls: Counter[str] = Counter()
        self._actors: dict[str, _Actor] = {}
        self._loop = loop
        patch(ray, "remote", lambda **_options: lambda actor_class: _RemoteClass(self, actor_class))
        patch(ray, "get_actor", self._handle)
        patch(ray, "kill", self._kill)
        patch(ray, "nodes", list)
        patch(ray, "get_runtime_context", lambda: self)
        patch(ray.util, "list_named_actors", lambda: list(self._actors))

    def start(self, name: str, actor_class: Any, arguments: tuple[Any, ...]) -> None:
        actor = _Actor(self._loop)

        def construct() -> None:
            if self._actors.setdefault(name, actor) is actor:
                actor.instance = actor_class(*arguments)

        actor.soon(construct)

    def _handle(self, name: str, _namespace: str) -> _Handle:
        if name not in self._actors:
            raise ValueError(name)
        return _Handle(name, self._actors[name], self.calls)

    def _kill(self, handle: _Handle, *, no_restart: bool) -> None:
        """The supervisors start an actor that is missing, which takes the place of Ray's restart."""
        self._actors.pop(handle._name, None)
        self._loop.call_soon_threadsafe(handle._actor.kill)

    def get_node_id(self) -> str:
        return "here"
