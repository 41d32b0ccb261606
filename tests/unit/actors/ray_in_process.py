"""A fake Ray in which actors are plain objects in the test's event loop and never die."""

from __future__ import annotations

import asyncio
from collections import Counter
from concurrent.futures import Future
from typing import Any

import pytest
import ray

from actors.packed import Packed


def _unpacked(value: Any) -> Any:
    return value.value if isinstance(value, Packed) else value


class _Call:
    def __init__(self, method: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._method, self._loop = method, loop

    def remote(self, *arguments: Any, **named: Any) -> _Call:
        async def run() -> Any:
            return _unpacked(await self._method(*map(_unpacked, arguments), **named))

        self._future = asyncio.run_coroutine_threadsafe(run(), self._loop)
        return self

    def future(self) -> Future[Any]:
        return self._future


class _Handle:
    def __init__(self, actor: Any, fake_ray: RayInProcess) -> None:
        self._actor, self._loop, self._calls = actor, fake_ray.loop, fake_ray.calls

    def __getattr__(self, method: str) -> _Call:
        self._calls[method] += 1
        return _Call(getattr(self._actor, method), self._loop)


class _RemoteClass:
    """Imitates the actor class that ``ray.remote`` returns."""

    def __init__(self, fake_ray: RayInProcess, actor_class: Any) -> None:
        self._fake_ray, self._class = fake_ray, actor_class

    def options(self, *, name: str, **_others: Any) -> _RemoteClass:
        self._name = name
        return self

    def remote(self, *arguments: Any) -> None:
        self._fake_ray.loop.call_soon_threadsafe(self._fake_ray.start, self._name, self._class, arguments)


class RayInProcess:
    """Patches Ray. ``actors`` holds the actors by name, and ``calls`` counts the calls of each method."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.actors: dict[str, Any] = {}
        self.calls: Counter[str] = Counter()
        self.loop = asyncio.get_running_loop()
        patch.setattr(ray, "remote", lambda **_options: lambda actor_class: _RemoteClass(self, actor_class))
        patch.setattr(ray, "get_actor", self._handle)
        patch.setattr(ray, "nodes", list)
        patch.setattr(ray, "get_runtime_context", lambda: self)
        patch.setattr(ray.util, "list_named_actors", lambda: list(self.actors))

    def start(self, name: str, actor_class: Any, arguments: tuple[Any, ...]) -> None:
        if name not in self.actors:
            self.actors[name] = actor_class(*arguments)

    def _handle(self, name: str, _namespace: str) -> _Handle:
        if name not in self.actors:
            raise ValueError(name)
        return _Handle(self.actors[name], self)

    def get_node_id(self) -> str:
        return "here"
