"""A process that answers for many servers, each on a loopback address of its own, as real ones did.

A statement that is new is run on the template of the server's flavour and role; from then on it is answered
from memory. Statements that change something are refused.
"""

from __future__ import annotations

import contextlib
import itertools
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
from scripts.benchmarks.responders.replies import Form
from scripts.benchmarks.responders.servers import DEATHS, Server
from scripts.benchmarks.responders.statements import changes, killed, shapes_session
from scripts.benchmarks.responders.templates import Result, Templates

__all__ = ["Responder", "respond"]

_RECEIVED = 1 << 16
_QUERY, _PING = bytes([COMMAND.COM_QUERY]), bytes([COMMAND.COM_PING])
_RESET = 0x1F  # COM_RESET_CONNECTION
_OK = framed([OK], 1)
_OPTION_SET = framed([b"\xfe\x00\x00\x02\x00"], 1)
_POLLED = b"read_only"
"""A statement that reads this variable belongs to a poll."""
_LAGGING, _LAG = 20, 3
"""Each so many-th replica is so many seconds behind."""
_STOPPED = 50
"""Each so many-th replica has a stopped applier …"""
_TURN_SECONDS = 10.0
"""… and so often the applier of another one stops or starts."""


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
        """Commands that shape what later ones return."""


class Responder:
    def __init__(self, templates: Templates, clusters: Iterable[Cluster]) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._clients: dict[int, Client] = {}  # by number, as KILL has it
        self._connected = 0
        self._forms: dict[tuple[str, str, tuple[bytes, ...], bytes], Form] = {}
        self._refused: Counter[str] = Counter()
        self._began = time.monotonic()
        account = next(iter(templates.values())).account
        self._login = account.user, scramble(account.password)
        self._servers: list[Server] = []
        for cluster in clusters:
            self._servers.append(Server(templates[cluster.flavour, "master"], cluster, cluster.master, 0))
            for number, replica in enumerate(cluster.replicas, len(self._servers)):
                role = "stopped" if number % _STOPPED == 0 else "replica"
                lag = _LAG if number % _LAGGING == 1 else 0
                self._servers.append(Server(templates[cluster.flavour, role], cluster, replica, lag))
        self._templates = templates
        self._turning = itertools.cycle(random.Random(1).sample(self._servers, len(self._servers)))
        for server in self._servers:
            self._register(server.listener, partial(self._accept, server))

    def run(self, pipe: Pipe) -> None:
        """The pipe carries names of methods with arguments, and back what they return."""

        def command() -> None:
            name, *arguments = pipe.recv()
            pipe.send(getattr(self, name)(*arguments))

        self._epoll.register(pipe.fileno(), select.EPOLLIN)
        self._handlers[pipe.fileno()] = command
        turned = time.monotonic()
        with contextlib.suppress(EOFError):
            while True:
                if time.monotonic() - turned > _TURN_SECONDS:
                    turned = time.monotonic()
                    self._turn()
                for descriptor, _ in self._epoll.poll(_TURN_SECONDS):
                    handler = self._handlers.get(descriptor)
                    if handler is not None:  # not one that an earlier event of this round has closed
                        handler()

    def _turn(self) -> None:
        server = next(self._turning)
        role = {"replica": "stopped", "stopped": "replica"}.get(server.template.role)
        if role is not None and server.death is None:
            server.change(self._templates[server.cluster.flavour, role])

    # what the benchmark may call

    def unpolled(self) -> list[str]:
        """The living servers that were not polled yet."""
        return [str(one.identity) for one in self._servers if not one.polled and one.death is None]

    def polls(self) -> dict[str, Sequence[float]]:
        """When each server was polled, on the monotonic clock."""
        return {str(server.identity): server.polled for server in self._servers}

    def counts(self) -> tuple[int, int, dict[str, int]]:
        """Connections; statements that a template was given; those that were refused, with how often."""
        return self._connected, len(self._forms), dict(self._refused)

    def die(self, share: float) -> dict[str, str]:
        """Have this share of the servers die, and say how. Half are whole clusters, the others replicas."""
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
                for client in [one for one in self._clients.values() if one.server is server]:
                    self._close(client)
            elif death == "drops":
                self._forget(server.listener)
            if death is not None:
                server.die(death)
        for server in self._servers:
            if server.cluster.gone:
                server.change()
        return {str(identity): death for identity, death in deaths.items()}

    # connections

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

    # answers

    def _answer(self, client: Client, payload: bytes) -> None:
        server = client.server
        reply = server.replies.get((client.session, payload)) if client.is_in else None
        if reply is None:
            self._answer_new(client, payload)
            return
        now = time.monotonic()
        self._send(client, reply.at(server.numbers(now - self._began)))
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
        elif (number := killed(text)) is not None:
            victim = self._clients.get(number)
            if victim is not None and victim.server is client.server:
                self._close(victim)
            self._send(client, _OK)
        elif changes(text):
            self._refuse(client, 1290, text.decode(errors="replace"))
        else:
            self._learn(client, payload)

    def _log_in(self, client: Client, payload: bytes) -> None:
        user, password = login_of(payload)
        if (user, password) == self._login:
            client.is_in = True
            self._send(client, framed([OK], 2))
        else:
            self._send(client, framed([error(1045, f"Access denied for user '{user}'", "28000")], 2))

    def _refuse(self, client: Client, number: int, what: str) -> None:
        self._refused[what[:200]] += 1
        why = f"this is no database server but a responder of scripts/bench fleet, which only reads: {what}"
        self._send(client, framed([error(number, why[:400])], 1))

    def _learn(self, client: Client, payload: bytes) -> None:
        """Answer a statement that is new for this server, and perhaps for all."""
        server, template = client.server, client.server.template
        place = template.flavour, template.role, client.session, payload
        form = self._forms.get(place)
        if form is None:
            try:
                results = template.ask(client.session, payload)
            except (OSError, pymysql.Error) as problem:
                results = [Result((error(1105, f"the template {template.own}: {problem}"),))]
            form = self._forms[place] = Form(template, results)
        session = client.session
        server.replies[session, payload] = server.reply(form, is_poll=_POLLED in payload)
        self._answer(client, payload)
        if shapes_session(payload[1:]) and payload not in session:
            client.session = (*session, payload)


def respond(pipe: Pipe, templates: Templates, clusters: Sequence[Cluster]) -> None:
    """The work of a process: say how many servers listen, then answer for them until it is terminated."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    responder = Responder(templates, clusters)
    pipe.send(sum(len(cluster.servers) for cluster in clusters))
    responder.run(pipe)
