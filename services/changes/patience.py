"""Lets a command wait for a busy node. The usual limits between actors are short, for a failover's sake."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from services.host.timeouts import MINIMUM_CALL_SECONDS
from services.model.request_errors import RequestUnconfirmedError, UnavailableError

_BUSY_SECONDS = 25.0
_RETRY_SECONDS = 0.2


async def patiently[T](call: Callable[[], Awaitable[T]]) -> T:
    """Give an idempotent call to an actor more time, and repeat it if that actor restarts meanwhile."""
    deadline = time.monotonic() + _BUSY_SECONDS
    token = MINIMUM_CALL_SECONDS.set(_BUSY_SECONDS)  # a repeated call would be just as slow, and add load
    try:
        while True:
            try:
                return await call()
            except RequestUnconfirmedError:
                if time.monotonic() > deadline:
                    raise
            await asyncio.sleep(_RETRY_SECONDS)
    finally:
        MINIMUM_CALL_SECONDS.reset(token)


@asynccontextmanager
async def before_any_change() -> AsyncIterator[None]:
    """Report a timeout in the block as a command that was not carried out."""
    try:
        yield
    except RequestUnconfirmedError as error:
        raise UnavailableError(f"nothing was done, because {error}: try again") from None
