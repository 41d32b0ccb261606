"""A ZooKeeper client based on kazoo. Keys are znode paths, written in one transaction per cluster."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from services.host.timeouts import wait_for
from services.integrations.publish.key_values import CALL_SECONDS, KeyValueError

Wait = Callable[[Any], Any]
"""Waits for the result of an asynchronous kazoo call, and raises an exception on timeout."""

_THREADS = ThreadPoolExecutor(max_workers=4, thread_name_prefix="zookeeper")
_KAZOO_LOG = logging.getLogger(f"{__name__}.kazoo")
_KAZOO_LOG.setLevel(logging.ERROR)  # kazoo warns on every failed connect; the publisher reports outages once
_DENIED = "denied access: set the ZkUser and ZkPassword that own the keys, or reset their ACL"


class ZooKeeper:
    """A client that runs one call at a time. ``hosts`` has the usual ``host:port,host:port`` format.

    While disconnected, kazoo queues requests indefinitely. Each request therefore has a timeout, and a
    failure discards the client and its queue. Otherwise a queued write could later publish a stale master.

    With a login, everyone may read the keys, and only that user may change them. A key with other permissions
    is read as missing, so that it is written again and thereby protected.
    """

    name = "ZooKeeper"

    def __init__(self, hosts: str, user: str = "", password: str = "") -> None:
        self._hosts = hosts
        self._user, self._password = user, password
        self._client: Any = None
        self._running: Future[Any] | None = None
        self._lock = threading.Lock()

    async def _call[T](self, work: Callable[[Any, Wait], T]) -> T:
        if self._running is None or self._running.done():
            seconds = 3 * CALL_SECONDS
            running = _THREADS.submit(self._with_client, work, time.monotonic() + seconds)
            self._running = running
            with contextlib.suppress(TimeoutError):
                return await wait_for(asyncio.wrap_future(running), seconds)
        raise KeyValueError("did not respond in time")

    def _with_client[T](self, work: Callable[[Any, Wait], T], deadline: float) -> T:
        try:
            from kazoo.client import KazooClient
            from kazoo.exceptions import KazooException, NoAuthError
            from kazoo.handlers.threading import KazooTimeoutError
        except ImportError:
            raise KeyValueError("needs kazoo: pip install 'orchestray[zookeeper]'") from None

        def wait(call: Any) -> Any:
            return call.get(timeout=max(0.0, min(CALL_SECONDS, deadline - time.monotonic())))

        try:
            with self._lock:
                if self._client is None:
                    self._client = KazooClient(
                        hosts=self._hosts, timeout=CALL_SECONDS, logger=_KAZOO_LOG, **self._login_options()
                    )
                    self._client.start(timeout=CALL_SECONDS)
                return work(self._client, wait)
        except NoAuthError:
            raise KeyValueError(_DENIED) from None
        except (KazooException, KazooTimeoutError, OSError) as error:
            with contextlib.suppress(KazooException):
                self._discard_client()
            raise KeyValueError(f"is unreachable: {str(error) or type(error).__name__}") from None

    def _login_options(self) -> dict[str, Any]:
        from kazoo.security import make_acl

        if not self._user:
            return {}
        # With the scheme `auth`, the server hashes the login with its own digestAlg.
        acl = [make_acl("auth", "", all=True), make_acl("world", "anyone", read=True)]
        return {"auth_data": [("digest", f"{self._user}:{self._password}")], "default_acl": acl}

    def _discard_client(self) -> None:
        """Stop and discard the client. If its thread does not stop, keep it, so that there are never two."""
        with self._lock:
            if self._client is not None:
                self._client.stop()
                self._client.close()
                self._client = None

    async def read(self, prefix: str) -> Mapping[str, str]:
        return await self._call(lambda client, wait: dict(_walk(client, wait, f"/{prefix.strip('/')}")))

    async def write(self, pairs: Mapping[str, str]) -> None:
        def write(client: Any, wait: Wait) -> None:
            from kazoo.exceptions import NoAuthError

            (top, *_) = sorted(pairs)
            wait(client.ensure_path_async(f"/{top}".rpartition("/")[0] or "/"))
            transaction = client.transaction()
            for key, value in sorted(pairs.items()):  # parents sort before their children
                path = f"/{key}"
                if wait(client.exists_async(path)):
                    if client.default_acl:
                        wait(client.set_acls_async(path, client.default_acl))
                    transaction.set_data(path, value.encode())
                else:
                    transaction.create(path, value.encode())
            failed = [result for result in wait(transaction.commit_async()) if isinstance(result, Exception)]
            if any(isinstance(error, NoAuthError) for error in failed):
                raise KeyValueError(_DENIED)
            if failed:
                raise KeyValueError(f"rejected the write: {type(failed[0]).__name__} {failed[0]}")

        await self._call(write)

    async def close(self) -> None:
        if self._running is not None and not (self._running.done() and self._client is None):
            await asyncio.wait(
                {asyncio.wrap_future(_THREADS.submit(self._discard_client))}, timeout=CALL_SECONDS
            )


def _walk(client: Any, wait: Wait, path: str) -> Iterator[tuple[str, str]]:
    """Yield the key and value of a znode and of all its descendants."""
    from kazoo.exceptions import NoNodeError

    try:
        permissions = client.get_acls_async(path) if client.default_acl else None
        value, _ = wait(client.get_async(path))
        if permissions is None or _is_protected(wait(permissions)[0], client):
            yield path.lstrip("/"), (value or b"").decode(errors="replace")
        for name in wait(client.get_children_async(path)):
            yield from _walk(client, wait, f"{path.rstrip('/')}/{name}")
    except NoNodeError:
        return


def _is_protected(acl: Sequence[Any], client: Any) -> bool:
    """Return whether only our login can write. The server shows `x` for the hash to any other."""
    ((_, login),), (own, everyone) = client.auth_data, client.default_acl
    rest = [entry for entry in acl if entry != everyone]
    if len(acl) != len(client.default_acl) or len(rest) != 1:
        return False
    user, _, digest = rest[0].id.id.partition(":")
    return (rest[0].perms, rest[0].id.scheme, user) == (
        own.perms,
        "digest",
        login.partition(":")[0],
    ) and digest != "x"
