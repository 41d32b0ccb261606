"""A replacement for ``asyncio.wait_for`` that never swallows a cancellation."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import TypeVar

T = TypeVar("T")

MINIMUM_CALL_SECONDS = ContextVar("MINIMUM_CALL_SECONDS", default=0.0)
"""Raises the timeouts of the current task's calls to actors."""


async def wait_for(
    work: Awaitable[T], seconds: float | None, *, release: Callable[[T], object] | None = None
) -> T:
    """Await ``work``; after ``seconds``, cancel it and raise ``asyncio.TimeoutError``.

    Before Python 3.12, ``asyncio.wait_for`` ignores a cancellation that arrives just as the work finishes. An
    enclosing loop then runs forever and blocks any task that awaits it. This function propagates the
    cancellation instead, and passes the unused result to ``release``.
    """
    future = asyncio.ensure_future(work)
    try:
        if not future.done():
            await asyncio.wait({future}, timeout=seconds)
    except asyncio.CancelledError:
        await _cancel(future)
        if release is not None and not future.cancelled() and future.exception() is None:
            release(future.result())
        raise
    if not future.done():
        await _cancel(future)
        if future.cancelled():
            raise asyncio.TimeoutError
    return future.result()


async def _cancel(future: asyncio.Future[T]) -> None:
    future.cancel()
    await asyncio.wait({future})
    if not future.cancelled():
        future.exception()  # otherwise asyncio logs it as never retrieved
