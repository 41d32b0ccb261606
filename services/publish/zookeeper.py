"""ZooKeeper, by kazoo: the pairs of a cluster in one transaction. A key is the path of a node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from services.publish.key_values import CALL_SECONDS, KeyValueError

__all__ = ["ZooKeeper"]

T = TypeVar("T")


class ZooKeeper:
    """``hosts`` as ZooKeeper's clients have them: ``host:port,host:port``."""

    name = "ZooKeeper"

    def __init__(self, hosts: str) -> None:
        self._hosts = hosts
        self._client: Any = None

    async def _in_thread(self, work: Callable[[Any], T]) -> T:
        """kazoo has threads of its own; each of its calls is bounded by the client's time-out."""
        try:
            return await asyncio.wait_for(asyncio.to_thread(self._with_client, work), 3 * CALL_SECONDS)
        except asyncio.TimeoutError:
            raise KeyValueError("did not answer in time") from None

    def _with_client(self, work: Callable[[Any], T]) -> T:
        try:
            from kazoo.client import KazooClient
            from kazoo.exceptions import KazooException
            from kazoo.handlers.threading import KazooTimeoutError
        except ImportError:
            raise KeyValueError("needs kazoo: pip install 'orchestray[zookeeper]'") from None
        try:
            if self._client is None:
                client = KazooClient(hosts=self._hosts, timeout=CALL_SECONDS)
                try:
                    client.start(timeout=CALL_SECONDS)
                except BaseException:
                    client.stop()
                    client.close()
                    raise
                self._client = client
            return work(self._client)
        except (KazooException, KazooTimeoutError, OSError) as error:
            raise KeyValueError(f"is not reached: {str(error) or type(error).__name__}") from None

    async def read(self, prefix: str) -> Mapping[str, str]:
        return await self._in_thread(lambda client: dict(_below(client, f"/{prefix.strip('/')}")))

    async def write(self, pairs: Mapping[str, str]) -> None:
        def write(client: Any) -> None:
            (top, *_) = sorted(pairs)
            client.ensure_path(f"/{top}".rpartition("/")[0] or "/")
            transaction = client.transaction()
            for key, value in sorted(pairs.items()):  # a node before those below it
                path = f"/{key}"
                if client.exists(path):
                    transaction.set_data(path, value.encode())
                else:
                    transaction.create(path, value.encode())
            failed = [one for one in transaction.commit() if isinstance(one, Exception)]
            if failed:
                raise KeyValueError(f"refused: {type(failed[0]).__name__} {failed[0]}")

        await self._in_thread(write)

    async def close(self) -> None:
        if self._client is not None:
            client, self._client = self._client, None
            await asyncio.to_thread(client.stop)
            await asyncio.to_thread(client.close)


def _below(client: Any, path: str) -> Any:
    """Keys and values of a node and all below it."""
    from kazoo.exceptions import NoNodeError

    try:
        value, _ = client.get(path)
        yield path.lstrip("/"), (value or b"").decode(errors="replace")
        for name in client.get_children(path):
            yield from _below(client, f"{path.rstrip('/')}/{name}")
    except NoNodeError:
        return
