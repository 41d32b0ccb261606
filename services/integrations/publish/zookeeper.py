"""ZooKeeper, by kazoo: the pairs of a cluster in one transaction. A key is the path of a node."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from services.host.timeouts import wait_for
from services.integrations.publish.key_values import CALL_SECONDS, KeyValueError

__all__ = ["ZooKeeper"]

T = TypeVar("T")
Wait = Callable[[Any], Any]
"""Returns the result of one of kazoo's asynchronous calls, or raises when the time is up."""

_THREADS = ThreadPoolExecutor(max_workers=4, thread_name_prefix="zookeeper")
_KAZOO_LOG = logging.getLogger(f"{__name__}.kazoo")
_KAZOO_LOG.setLevel(logging.ERROR)  # it warns of every failed connect; the publisher reports an outage once


class ZooKeeper:
    """``hosts`` as ZooKeeper's clients have them: ``host:port,host:port``. One call at a time.

    While it is disconnected, kazoo queues requests forever. So each request has a time limit, and a failure
    discards the client with its queue: a queued write could publish an outdated master later.
    """

    name = "ZooKeeper"

    def __init__(self, hosts: str) -> None:
        self._hosts = hosts
        self._client: Any = None
        self._running: Future[Any] | None = None
        self._turn = threading.Lock()

    async def _in_thread(self, work: Callable[[Any, Wait], T]) -> T:
        if self._running is None or self._running.done():
            seconds = 3 * CALL_SECONDS
            running = _THREADS.submit(self._with_client, work, time.monotonic() + seconds)
            self._running = running
            with contextlib.suppress(asyncio.TimeoutError):
                return await wait_for(asyncio.wrap_future(running), seconds)
        raise KeyValueError("did not respond in time")

    def _with_client(self, work: Callable[[Any, Wait], T], deadline: float) -> T:
        try:
            from kazoo.client import KazooClient
            from kazoo.exceptions import KazooException
            from kazoo.handlers.threading import KazooTimeoutError
        except ImportError:
            raise KeyValueError("needs kazoo: pip install 'orchestray[zookeeper]'") from None

        def wait(call: Any) -> Any:
            return call.get(timeout=max(0.0, min(CALL_SECONDS, deadline - time.monotonic())))

        try:
            with self._turn:
                if self._client is None:
                    self._client = KazooClient(hosts=self._hosts, timeout=CALL_SECONDS, logger=_KAZOO_LOG)
                    self._client.start(timeout=CALL_SECONDS)
                return work(self._client, wait)
        except (KazooException, KazooTimeoutError, OSError) as error:
            with contextlib.suppress(KazooException):
                self._discard_client()
            raise KeyValueError(f"is not reached: {str(error) or type(error).__name__}") from None

    def _discard_client(self) -> None:
        """A client whose thread does not stop is kept, so that there is never a second one."""
        with self._turn:
            if self._client is not None:
                self._client.stop()
                self._client.close()
                self._client = None

    async def read(self, prefix: str) -> Mapping[str, str]:
        return await self._in_thread(lambda client, wait: dict(_below(client, wait, f"/{prefix.strip('/')}")))

    async def write(self, pairs: Mapping[str, str]) -> None:
        def write(client: Any, wait: Wait) -> None:
            (top, *_) = sorted(pairs)
            wait(client.ensure_path_async(f"/{top}".rpartition("/")[0] or "/"))
            transaction = client.transaction()
            for key, value in sorted(pairs.items()):  # a node before those below it
                path = f"/{key}"
                if wait(client.exists_async(path)):
                    transaction.set_data(path, value.encode())
                else:
                    transaction.create(path, value.encode())
            failed = [one for one in wait(transaction.commit_async()) if isinstance(one, Exception)]
            if failed:
                raise KeyValueError(f"refused: {type(failed[0]).__name__} {failed[0]}")

        await self._in_thread(write)

    async def close(self) -> None:
        if self._running is not None and not (self._running.done() and self._client is None):
            await asyncio.wait(
                {asyncio.wrap_future(_THREADS.submit(self._discard_client))}, timeout=CALL_SECONDS
            )


def _below(client: Any, wait: Wait, path: str) -> Iterator[tuple[str, str]]:
    """Keys and values of a node and all below it."""
    from kazoo.exceptions import NoNodeError

    try:
        value, _ = wait(client.get_async(path))
        yield path.lstrip("/"), (value or b"").decode(errors="replace")
        for name in wait(client.get_children_async(path)):
            yield from _below(client, wait, f"{path.rstrip('/')}/{name}")
    except NoNodeError:
        return
