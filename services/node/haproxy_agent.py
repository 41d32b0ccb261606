"""Serves HAProxy agent checks, replying to each one-line request from this node's topology snapshot."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Awaitable, Callable

from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.integrations.proxies.haproxy import AgentRequestError, agent_check_response
from services.integrations.proxies.writer_checks import WriterChecks
from services.model.keys import InstanceKey
from services.node.interface import Node

__all__ = ["HAProxyAgent"]

_REQUEST_BYTES = 512
_REQUEST_SECONDS = 1.0
_CONNECTIONS_MAX = 1000
_WARNINGS_MAX = 100


class HAProxyAgent:
    """A TCP server for HAProxy agent checks. Use it from one event loop only."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._connections = 0
        self._warnings: set[str] = set()
        self._checks = WriterChecks()
        self._has_unrouted = False

    async def start(self, listening: socket.socket) -> asyncio.Server:
        return await asyncio.start_server(self._serve, sock=listening, limit=_REQUEST_BYTES, backlog=512)

    async def report_unrouted(self, report: Callable[[frozenset[InstanceKey]], Awaitable[None]]) -> None:
        """Report the servers that the writer checks do not name, and once that there are none any more."""
        if not self._node.status().is_leader:
            self._checks.clear()
        unrouted = self._checks.unrouted(self._node.topology, time.monotonic())
        if unrouted or self._has_unrouted:
            await report(unrouted)
        self._has_unrouted = bool(unrouted)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            with contextlib.suppress(OSError, ValueError):  # the client disconnected, or its line is too long
                if self._connections <= _CONNECTIONS_MAX:
                    writer.write(f"{await self._reply_to_request(reader)}\n".encode())
        finally:
            self._connections -= 1
            writer.close()

    async def _reply_to_request(self, reader: asyncio.StreamReader) -> str:
        try:
            line = await wait_for(reader.readline(), _REQUEST_SECONDS)
        except asyncio.TimeoutError:
            self._warn_once("a request did not end with a newline: end agent-send with \\n")
            return ""
        status, settings = self._node.status(), self._node.settings
        # Only the leader knows about every promotion.
        if not line or not status.is_leader or not status.healthy:
            return ""
        try:
            return agent_check_response(
                "".join(filter(str.isprintable, line.decode(errors="replace"))),
                self._node.topology,
                self._node.readers,
                default_port=settings.DefaultInstancePort,
                on_writer_check=lambda cluster_id, key: self._checks.note(cluster_id, key, time.monotonic()),
            )
        except AgentRequestError as error:
            self._warn_once(str(error))
            return ""

    def _warn_once(self, text: str) -> None:
        if text not in self._warnings and len(self._warnings) < _WARNINGS_MAX:
            self._warnings.add(text)
            self._node.events.append("masters", f"HAProxy's agent check: {text}", at=utc_now())
