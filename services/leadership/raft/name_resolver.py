"""Resolves a peer's host name before every connection attempt.

An unresponsive DNS server blocks a thread for ten seconds or more, and the lookup cannot be interrupted. Each
peer therefore has a dedicated thread that runs one lookup at a time, so that it cannot delay any other work.
"""

from __future__ import annotations

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor

from services.leadership.raft.config import Address
from services.leadership.raft.errors import PeerError

_ANSWER_SECONDS = 1.0
_ADDRESSES_MAX = 4


class NameResolver:
    """Resolves one host name. ``error`` describes why the last lookup failed, and is empty after success."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="raft-lookup")
        self._pending: asyncio.Future[tuple[str, ...]] | None = None
        self._known: tuple[str, ...] = ()
        self.error = ""

    async def addresses(self) -> tuple[str, ...]:
        """Return up to four IP addresses. If the lookup fails, return the previous result, which is safe
        because the peer must still authenticate. Raises PeerError if no lookup has ever succeeded.
        """
        if self._pending is None:
            self._pending = asyncio.get_running_loop().run_in_executor(self._thread, self._resolve)
            self._pending.add_done_callback(lambda done: done.cancelled() or done.exception())
        pending = self._pending
        await asyncio.wait({pending}, timeout=_ANSWER_SECONDS)
        host = self._address.host
        if not pending.done():
            self.error = f"the name {host!r} was not resolved in time: check the DNS"
        else:
            self._pending = None
            try:
                self._known, self.error = pending.result(), ""
            except OSError as error:
                self.error = f"the name {host!r} does not resolve: {error.strerror or error}"
            except UnicodeError:
                self.error = f"{host!r} is not a valid host name"
        if not self._known:
            raise PeerError(self.error)
        return self._known

    def _resolve(self) -> tuple[str, ...]:
        infos = socket.getaddrinfo(self._address.host, self._address.port, type=socket.SOCK_STREAM)
        return tuple(dict.fromkeys(str(address[0]) for *_, address in infos))[:_ADDRESSES_MAX]

    def end(self) -> None:
        """Shut down the lookup thread. The resolver cannot be used afterwards."""
        self._thread.shutdown(wait=False)
