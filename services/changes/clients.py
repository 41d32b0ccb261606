"""The clients of a cluster, as far as a proxy can make them wait. No failure of a proxy is raised here."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from typing import Protocol

from services.model.keys import InstanceKey

__all__ = ["WITHOUT_PROXY", "Clients"]


class Clients(Protocol):
    def kept_from_failed(self, cluster_id: str) -> AbstractContextManager[None]:
        """Around a recovery: the failed master gets no new work. Nothing is waited for."""
        ...

    def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        """Around the switch of a takeover. Entered when running transactions have ended, or their time is up.

        Then clients go on with ``new``; after an error with ``old``.
        """
        ...


class _WithoutProxy:
    def kept_from_failed(self, cluster_id: str) -> AbstractContextManager[None]:
        return nullcontext()

    def held(
        self, cluster_id: str, old: InstanceKey, new: InstanceKey, note: Callable[[str], Awaitable[None]]
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()


WITHOUT_PROXY: Clients = _WithoutProxy()
