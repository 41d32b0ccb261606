"""A process that simulates many servers, each at its own loopback address, by replaying real replies.

A new statement is run once on the template for the server's flavour and role, and its reply is cached.
Statements that change anything are refused.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import os
import random
import select
import signal
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from multiprocessing.connection import Connection as Pipe

import pymysql
from pymysql.constants import COMMAND

from scripts.benchmarks.responders.members import Cluster
from scripts.benchmarks.responders.packets import OK, error, framed, greeting, login_of, packets, scramble
from scripts.benchmarks.responders.replies import ReplyPattern
from scripts.benchmarks.responders.servers import DEATHS, Server
from scripts.benchmarks.responders.statements import changes_session, is_write, killed_connection
from scripts.benchmarks.responders.templates import Result, Templates

_RECEIVED = 1 << 16
_QUERY, _PING = bytes([COMMAND.COM_QUERY]), bytes([COMMAND.COM_PING])
_RESET = 0x1F  # COM_RESET_CONNECTION
_OK = framed([OK], 1)
_OPTION_SET = framed([b"\xfe\x00\x00\x02\x00"], 1)
_POLLED = b"read_only"
"""A statement that reads this variable belongs to a poll."""
_LAGGING_EVERY, _LAG = 20, 3
"""One replica in 20 is 3 s behind."""
_STOPPED_EVERY = 50
"""One replica in this many has a stopped applier."""
_TOGGLE_SECONDS = 10.0
"""The interval at which the applier of another replica stops or starts."""


class Client:
    """A connection to one of the servers."""

    __slots__ = ("is_in", "number", "received", "server", "session", "stream", "unsent")

    def __init__(self, stream: socket.socket, server: Server, number: int) -> None:
        self.stream = stream
        self.server = server
        self.number = number
        self.is_in = False
        self.received = b""
        self.unsent = b""
        self.session: tuple[bytes, ...] = ()
        """The commands that affect the results of later commands."""


class Responder:
    def __init__(self, templates: Templates, clusters: Iterable[Cluster]) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._clients: dict[int, Client] = {}  # by connection id, which KILL uses
        self._connected = 0
        self._patterns: dict[tuple[str, str, tuple[bytes, ...], bytes], ReplyPattern] = {}
        self._refused: Counter[str] = Counter()
        self._began = time.monotonic()
        self._set_time: float | None = None
        template = next(iter(templates.values()))
        accounts = template.account, template.replication_account
        self._logins = [(account.user, scramble(account.password)) for account in accounts]
        self._servers: list[Server] = []
        for cluster in clusters:
            self._servers.append(Server(templates[cluster.flavour, "master"], cluster, cluster.master, 0))
            for number, replica in enumerate(cluster.replicas, len(self._servers)):
                role = "stopped" if number % _STOPPED_EVERY == 0 else "replica"
                lag = _LAG if number % _LAGGING_EVERY == 1 else 0
                self._servers.append(Server(templates[cluster.flavour, role], cluster, replica, lag))
        self._templates = templates
        self._to_toggle = itertools.cycle(random.Random(1).sample(self._servers, len(self._servers)))
        for server in self._servers:
            self._register(server.listener, partial(self._accept, server))

    def run(self, pipe: Pipe) -> None:
        """Serve clients, and execute the method calls that arrive on the pipe, until it is closed."""

        def command() -> None:
            name, *arguments = pipe.recv()
            pipe.send(getattr(self, name)(*arguments))

        self._epoll.register(pipe.fileno(), select.EPOLLIN)
        self._handlers[pipe.fileno()] = command
        toggled_at = time.monotonic()
        with contextlib.suppress(EOFError):
            while True:
                if time.monotonic() - toggled_at > _TOGGLE_SECONDS and self._set_time is None:
                    toggled_at = time.monotonic()
                    self._toggle_applier()
                for descriptor, _ in self._epoll.poll(_TOGGLE_SECONDS):
                    handler = self._handlers.get(descriptor)
                    if handler is not None:  # an earlier event of this round may have closed it
                        handler()

    def _toggle_applier(self) -> None:
        server = next(self._to_toggle)
        role = {"replica": "stopped", "stopped": "replica"}.get(server.template.role)
        if role is not None and server.death is None:
            server.change(self._templates[server.cluster.flavour, role])

    # Methods that the benchmark calls through the pipe

    def set_time(self, seconds: float) -> None:
        self._set_time = seconds

    def unpolled(self) -> list[str]:
        """Return the healthy servers that have not been polled yet."""
        return [
            str(server.identity) for server in self._servers if not server.polled and server.death is None
        ]

    def polls(self) -> dict[str, Sequence[float]]:
        """Return the monotonic times at which each server was polled."""
        return {str(server.identity): server.polled for server in self._servers}

    def counts(self) -> tuple[int, int, dict[str, int]]:
        """Return the numbers of connections and of statements run on templates, and the refusal counts."""
        return self._connected, len(self._patterns), dict(self._refused)

    def die(self, share: float) -> dict[str, str]:
        """Make this fraction of the servers fail, and return how. Half fail as whole clusters."""
        clusters = list({id(server.cluster): server.cluster for server in self._servers}.values())
        whole = round(len(clusters) * share / 2)
        dying = [identity for cluster in clusters[:whole] for identity in cluster.servers]
        rest = clusters[whole:]
        for number in range(max((len(cluster.replicas) for cluster in rest), default=0)):
            dying += [cluster.replicas[number] for cluster in rest if number < len(cluster.replicas)]
        dying = dying[: round(len(self._servers) * share)]
        deaths = {identity: DEATHS[number % len(DEATHS)] for number, identity in enumerate(dying)}
        for server in self._servers:
            death = deaths.get(server.identity)
            if death == "refuses":
                server.cluster.gone.add(server.identity)
                self._forget(server.listener)
                for client in [client for client in self._clients.values() if client.server is server]:
                    self._close(client)
            elif death == "drops":
                self._forget(server.listener)
            if death is not None:
                server.die(death)
        for server in self._servers:
            if server.cluster.gone:
                server.change()
        return {str(identity): death for identity, death in deaths.items()}

    # Connections

    def _register(self, stream: socket.socket, handler: Callable[[], None]) -> None:
        self._handlers[stream.fileno()] = handler
        self._epoll.register(stream.fileno(), select.EPOLLIN)

    def _forget(self, stream: socket.socket) -> None:
        if self._handlers.pop(stream.fileno(), None):
            self._epoll.unregister(stream.fileno())

    def _accept(self, server: Server) -> None:
        try:
            stream, _ = server.listener.accept()
        except OSError:  # the client has given up already
            return
        stream.setblocking(False)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connected += 1
        client = Client(stream, server, self._connected)
        self._clients[client.number] = client
        self._register(stream, partial(self._ready, client))
        if server.death is None:
            self._send(client, framed([greeting(server.template.version, client.number)]))

    def _close(self, client: Client) -> None:
        if self._clients.pop(client.number, None):
            self._forget(client.stream)
            client.stream.close()

    def _ready(self, client: Client) -> None:
        if client.unsent:
            self._send(client, b"")
            return
        try:
            data = client.stream.recv(_RECEIVED)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._close(client)
        elif client.server.death is None:
            payloads, client.received = packets(client.received + data)
            for payload in payloads:
                self._answer(client, payload)

    def _send(self, client: Client, data: bytes | bytearray) -> None:
        if client.unsent:
            data = client.unsent + data
        try:
            sent = client.stream.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._close(client)
            return
        if sent < len(data) or client.unsent:
            client.unsent = bytes(data[sent:])
            wanted = select.EPOLLOUT if client.unsent else select.EPOLLIN
            self._epoll.modify(client.stream.fileno(), wanted)

    # Replies

    def _answer(self, client: Client, payload: bytes) -> None:
        server = client.server
        reply = server.replies.get((client.session, payload)) if client.is_in else None
        if reply is None:
            self._answer_new(client, payload)
            return
        now = time.monotonic()
        self._send(client, reply.at(server.values(self._set_time or now - self._began)))
        if reply.is_poll:
            server.polled.append(now)

    def _answer_new(self, client: Client, payload: bytes) -> None:
        command, text = payload[:1], payload[1:]
        if not client.is_in:
            self._log_in(client, payload)
        elif command == _PING or command[0] == COMMAND.COM_INIT_DB:
            self._send(client, _OK)
        elif command[0] == COMMAND.COM_QUIT:
            self._close(client)
        elif command[0] == _RESET:
            client.session = ()
            self._send(client, _OK)
        elif command[0] == COMMAND.COM_SET_OPTION:
            self._send(client, _OPTION_SET)
        elif command != _QUERY:
            self._refuse(client, 1047, f"command {command[0]}")
        elif (number := killed_connection(text)) is not None:
            victim = self._clients.get(number)
            if victim is not None and victim.server is client.server:
                self._close(victim)
            self._send(client, _OK)
        elif is_write(text):
            self._refuse(client, 1290, text.decode(errors="replace"))
        else:
            self._learn(client, payload)

    def _log_in(self, client: Client, payload: bytes) -> None:
        user, password = login_of(payload)
        if (user, password) in self._logins:
            client.is_in = True
            self._send(client, framed([OK], 2))
        else:
            self._send(client, framed([error(1045, f"Access denied for user '{user}'", "28000")], 2))

    def _refuse(self, client: Client, number: int, what: str) -> None:
        self._refused[what[:200]] += 1
        why = f"this is no database server but a responder of scripts/bench fleet, which only reads: {what}"
        self._send(client, framed([error(number, why[:400])], 1))

    def _learn(self, client: Client, payload: bytes) -> None:
        """Build, cache and send the reply to a statement that this server has not seen yet."""
        server, template = client.server, client.server.template
        key = template.flavour, template.role, client.session, payload
        pattern = self._patterns.get(key)
        if pattern is None:
            try:
                results = template.ask(client.session, payload)
            except (OSError, pymysql.Error) as problem:
                results = [Result((error(1105, f"the template {template.own}: {problem}"),))]
            pattern = self._patterns[key] = ReplyPattern(template, results)
        session = client.session
        server.replies[session, payload] = server.reply(pattern, is_poll=_POLLED in payload)
        self._answer(client, payload)
        if changes_session(payload[1:]) and payload not in session:
            client.session = (*session, payload)


def respond(pipe: Pipe, templates: Templates, clusters: Sequence[Cluster]) -> None:
    """Run a responder process: report the number of listening servers, then serve until terminated."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    # A stall here silences thousands of servers at once. The scheduler shares the CPU among sessions.
    gc.disable()
    os.setsid()
    responder = Responder(templates, clusters)
    pipe.send(sum(len(cluster.servers) for cluster in clusters))
    responder.run(pipe)
