"""Defines how a change pauses client traffic through a proxy. Proxy failures are never raised."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from typing import Protocol

from services.model.keys import InstanceKey


class Clients(Protocol):
    def kept_from_failed(self, cluster_id: str) -> AbstractContextManager[None]:
        """Route no new traffic to the failed master during a recovery. This does not wait for the proxy."""
        ...

    def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        """Pause clients during a takeover's switch, once running transactions have finished or timed out.

        On exit, traffic resumes on ``new``, or on ``old`` after an error.
        """
        ...

    def draining_reader(
        self, cluster_id: str, server: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        """On exit, wait until the readers have left a server that the block has marked as being rebuilt."""
        ...


class _WithoutProxy:
    def draining_reader(
        self, cluster_id: str, server: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    def kept_from_failed(self, cluster_id: str) -> AbstractContextManager[None]:
        return nullcontext()

    def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()


WITHOUT_PROXY: Clients = _WithoutProxy()
