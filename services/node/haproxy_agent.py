"""Serves HAProxy agent checks, replying to each one-line request from this node's topology snapshot.

HAProxy keeps a server's state while its check is open. So a request may ask that its reply be held until the
answer changes, which tells HAProxy of a change at once, with fewer checks.
"""

from __future__ import annotations

import asyncio
import math
import socket
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import cast

from services.host.limits import raise_open_file_limit
from services.host.ports import unmapped
from services.host.times import utc_now
from services.integrations.proxies.announced_writers import OVERLAP_SECONDS, AnnouncedWriters
from services.integrations.proxies.haproxy import (
    HOLD,
    READY,
    REPLACED,
    AgentRequestError,
    agent_check_response,
)
from services.integrations.proxies.writer_checks import WriterChecks
from services.model.addresses import is_allowed
from services.model.keys import InstanceKey
from services.model.records.proxies import ProxyReport
from services.model.topology.tree import Cluster
from services.model.writer_change import WriterChange
from services.node.interface import Node
from services.node.refused_proxies import RefusedProxies

_REQUEST_BYTES = 512
_REQUEST_SECONDS = 1.0
_CONNECTIONS_MAX = 48_000
"""Enough for 8,000 servers in three listeners of two proxies."""
_OTHER_FILES = 3000
"""The open files that are left for the HTTP API, the store and Ray."""
_BACKLOG = 4096
_WARNINGS_MAX = 100
_HOLD_SECONDS = 0.5
"""Half of the template's ``timeout check``."""
_FOLLOWER_HOLD_SECONDS = 0.1
"""A check that has reached the wrong node must soon be free to try the leader."""
_HOLD_SHARE = 0.1
"""A reply is held for at most this share of its answer's age. The agent cannot tell proxies apart, and one
that was between two checks, or at another node, has not heard the new answer yet."""
_DRAIN_SECONDS = 2.0
"""Shorter than the time that a rebuild or a restart gives the proxies."""
_WRITER_DRAIN_SECONDS = 0.05
_SERVING = "up"
_FORGET_SECONDS = 10.0
_REPORT_SECONDS = 4.0
_STATUS_SECONDS = 0.005
"""How long the node's status is reused. Building it costs more than an answer."""


@dataclass(slots=True)
class _Question:
    """The connections that wait with the same request."""

    answer: str
    changed_at: float
    asked_at: float
    waiting: set[_Check] = field(default_factory=set)
    was_serving_reads: bool = False
    was_writer: bool = False
    drained_at: float | None = None

    def reply(self) -> str:
        """Drain a server that leaves, because ``down`` closes its connections.

        A reader's running queries can then finish. Waiting clients stop trying a replaced master, and so
        are not closed with it.
        """
        now = time.monotonic()
        if self.was_serving_reads and self.answer and now - self.changed_at < _DRAIN_SECONDS:
            return "0%"
        if self.was_writer and self.answer == REPLACED:
            self.drained_at = self.drained_at or now
            if now - self.drained_at < _WRITER_DRAIN_SECONDS:
                return "drain"
        return "up 100%" if self.answer == _SERVING else self.answer


class _Check(asyncio.Protocol):
    """One connection. A protocol needs less CPU time than a stream with a task."""

    def __init__(self, agent: HAProxyAgent) -> None:
        self._agent, self._received = agent, b""
        self._question: _Question | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._timer = asyncio.get_running_loop().call_later(_REQUEST_SECONDS, self._reject_unfinished)
        peer = transport.get_extra_info("peername")
        self.address = "" if peer is None else unmapped(peer[0])
        if not self._agent.admit(self.address):
            transport.close()

    def data_received(self, data: bytes) -> None:
        if self._question is not None:
            return
        self._received, newline, _ = (self._received + data).partition(b"\n")
        if len(self._received) > _REQUEST_BYTES:
            self._transport.close()
        elif newline:
            self._ask()

    def eof_received(self) -> bool:
        if self._question is None and self._received:
            self._ask()
        return self._question is not None  # a client may close its side and still await the reply

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        self._agent.connections -= 1

    def hold(self, question: _Question, seconds: float) -> None:
        self._timer.cancel()
        self._question = question
        question.waiting.add(self)
        self._timer = asyncio.get_running_loop().call_later(seconds, self._end_hold, question)

    def reply(self, answer: str) -> None:
        self._stop_waiting()
        if not self._transport.is_closing():
            self._transport.write(f"{answer}\n".encode())
            self._transport.close()

    def _ask(self) -> None:
        text = "".join(filter(str.isprintable, self._received.decode(errors="replace")))
        self._agent.serve(self, text.strip())

    def _end_hold(self, question: _Question) -> None:
        self.reply(question.reply() if self._agent.may_answer() else "")

    def _stop_waiting(self) -> None:
        self._timer.cancel()
        if self._question is not None:
            self._question.waiting.discard(self)

    def _reject_unfinished(self) -> None:
        self._agent.warn_once("a request did not end with a newline: end agent-send with \\n")
        self.reply("")


class HAProxyAgent:
    """A TCP server for HAProxy agent checks. Use it from one event loop only."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.connections = 0
        files = raise_open_file_limit()
        self._max_connections = min(_CONNECTIONS_MAX, max(files - _OTHER_FILES, files // 4))
        self._warnings: set[str] = set()
        self._refused = RefusedProxies()
        self._checks = WriterChecks()
        self._reported = -math.inf, ProxyReport()
        self._announced = AnnouncedWriters()
        self._questions: dict[str, _Question] = {}
        self._status = -1.0, False
        self._is_only_node = False

    async def start(self, listening: socket.socket) -> asyncio.Server:
        loop = asyncio.get_running_loop()
        return await loop.create_server(lambda: _Check(self), sock=listening, backlog=_BACKLOG)

    async def report_checks(self, send: Callable[[ProxyReport], Awaitable[None]]) -> None:
        """Report on the writer checks. Call this every second."""
        if not self._node.status().is_leader:
            self._checks.clear()
            self._announced.clear()
        now, (sent_at, sent) = time.monotonic(), self._reported
        report = self._checks.report(self._node.topology, now) if self.may_answer() else ProxyReport()
        if report != sent or (report != ProxyReport() and now - sent_at > _REPORT_SECONDS):
            await send(report)
            self._reported = now, report

    def announce(self, change: WriterChange, sent_at: float) -> None:
        """Follow a change of writer that the Leader has sent at this monotonic time."""
        # The head start of the old master's reply counts from its arrival here.
        self._announced.note(change, time.monotonic() if change.may_overlap else sent_at)
        self.refresh()
        if change.may_overlap:
            asyncio.get_running_loop().call_later(OVERLAP_SECONDS, self.refresh)

    def refresh(self) -> None:
        """Send the held replies whose answer has changed. Call it whenever the node's state changes."""
        now, self._status = time.monotonic(), (-1.0, False)
        writers = self._announced.current(self._node.topology, now)
        for request, question in tuple(self._questions.items()):
            if question.waiting:
                _update(question, self._answer(request, writers), now)
            elif now - question.asked_at > _FORGET_SECONDS:
                del self._questions[request]

    def admit(self, address: str) -> bool:
        """Return whether to read a new connection. ``address`` is empty if the client has reset it."""
        self.connections += 1
        if not address:
            return False
        if not is_allowed(address, self._node.settings.HAProxyAgentAllowedNetworks):
            self.warn_once(self._refused.note(address, time.monotonic()))
            return False
        if self.connections > self._max_connections:
            self.warn_once(
                f"more than {self._max_connections} checks are open, so some get no reply: raise the node's "
                "limit on open files, or remove `hold` from the readers' agent-send"
            )
        return self.connections <= self._max_connections

    def note_plain_http(self) -> None:
        self._refused.note_plain_http(time.monotonic())

    def health_warnings(self) -> Iterator[str]:
        return self._refused.warnings(time.monotonic())

    def serve(self, check: _Check, request: str) -> None:
        if not request.startswith(HOLD):
            check.reply(self._answer(request, {}, check.address))
            return
        now = time.monotonic()
        answer = self._answer(request, self._announced.current(self._node.topology, now), check.address)
        question = self._questions.get(request) or _Question(answer, now, now)
        if len(self._questions) < _CONNECTIONS_MAX:
            self._questions[request] = question
        _update(question, answer, now)
        question.asked_at = now
        if not answer:  # it changes nothing, so no proxy needs it soon
            check.hold(question, _HOLD_SECONDS if self.may_answer() else _FOLLOWER_HOLD_SECONDS)
        else:
            check.hold(question, min(_HOLD_SECONDS, (now - question.changed_at) * _HOLD_SHARE))

    def may_answer(self) -> bool:
        """Return whether this node is a healthy leader. Only the leader knows about every promotion."""
        if (now := time.monotonic()) - self._status[0] > _STATUS_SECONDS:
            status = self._node.status()
            self._status = now, status.is_leader and status.healthy
            self._is_only_node = len(status.raft.peers if status.raft else status.available_nodes) <= 1
        return self._status[1]

    def _answer(self, request: str, writers: Mapping[str, InstanceKey], address: str = "") -> str:
        """``address`` is that of the proxy, unless the answer is for checks that are already waiting."""

        def note(cluster: Cluster, server: InstanceKey) -> None:
            if address:
                self._checks.note(cluster, server, address, time.monotonic())

        if not self.may_answer():
            return ""
        try:
            return agent_check_response(
                request,
                self._node.topology,
                self._node.readers,
                default_port=self._node.settings.DefaultInstancePort,
                writers=writers,
                is_only_node=self._is_only_node,
                on_writer_check=note,
            )
        except AgentRequestError as error:
            self.warn_once(str(error))
            return ""

    def warn_once(self, text: str) -> None:
        if text not in self._warnings and len(self._warnings) < _WARNINGS_MAX:
            self._warnings.add(text)
            self._node.events.append("masters", f"HAProxy's agent check: {text}", at=utc_now())


def _update(question: _Question, answer: str, now: float) -> None:
    if answer != question.answer:
        question.was_serving_reads = question.answer == _SERVING
        question.was_writer = question.answer == READY if question.answer else question.was_writer
        question.answer, question.changed_at, question.drained_at = answer, now, None
        for check in tuple(question.waiting):
            check.reply(question.reply())
