"""A replacement for ``asyncio.wait_for`` that loses no result, such as an open connection."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar

MINIMUM_CALL_SECONDS = ContextVar("MINIMUM_CALL_SECONDS", default=0.0)
"""Raises the timeouts of the current task's calls to actors."""


async def wait_for[T](
    work: Awaitable[T], seconds: float | None, *, release: Callable[[T], object] | None = None
) -> T:
    """Await ``work``; after ``seconds``, cancel it and raise ``TimeoutError``.

    If the caller is cancelled just as the work finishes, the unused result is passed to ``release``.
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
            raise TimeoutError
    return future.result()


async def _cancel[T](future: asyncio.Future[T]) -> None:
    future.cancel()
    await asyncio.wait({future})
    if not future.cancelled():
        future.exception()  # otherwise asyncio logs it as never retrieved
