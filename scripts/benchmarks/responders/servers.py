"""One server of a fleet: what it answers, and how it dies."""

from __future__ import annotations

import socket
from array import array
from typing import Literal

from scripts.benchmarks.responders.members import Cluster, Identity
from scripts.benchmarks.responders.replies import Form, Reply, Words, moving, words_of
from scripts.benchmarks.responders.templates import Template
from tests.support.mysql.bad_servers import fill_backlog

__all__ = ["DEATHS", "Death", "Server"]

Death = Literal["refuses", "hangs", "drops"]
DEATHS: tuple[Death, ...] = ("refuses", "hangs", "drops")
"""Nobody listens; connections are accepted and never answered; whoever asks to connect gets no answer."""
_BACKLOG = 64
_PER_SECOND = 3.0
"""Transactions of a cluster."""


class Server:
    """Listens as soon as it is made. Raises OSError if its address is taken."""

    def __init__(self, template: Template, cluster: Cluster, identity: Identity, lag: int) -> None:
        self.template = template
        self.cluster = cluster
        self.identity = identity
        self.death: Death | None = None
        self.polled = array("d")
        """When, on the monotonic clock."""
        self.listener = _bound(identity)
        self.listener.listen(_BACKLOG)
        self.listener.setblocking(False)
        self.replies: dict[tuple[tuple[bytes, ...], bytes], Reply] = {}
        """By session and command."""
        self._lag = lag
        self._words: tuple[Words, list[Words]] | None = None
        self._fillers: list[socket.socket] = []

    def reply(self, form: Form, *, is_poll: bool) -> Reply:
        if self._words is None:
            self._words = words_of(self.template, self.cluster, self.identity)
        return form.reply(*self._words, is_poll=is_poll)

    def numbers(self, seconds: float) -> dict[bytes, bytes]:
        """Its moving numbers when the fleet has run for so long."""
        return moving(seconds, _PER_SECOND, self._lag)

    def change(self, template: Template | None = None) -> None:
        """Its cluster has changed, or it has another role from now on."""
        self.template = template or self.template
        self.replies.clear()
        self._words = None

    def die(self, death: Death) -> None:
        """What becomes of its connections is up to the caller."""
        self.death = death
        if death == "refuses":
            self.listener.close()
            self.listener = _bound(self.identity)  # so that nobody else gets the address
        elif death == "drops":
            self.listener.listen(0)
            self._fillers = fill_backlog(self.listener)


def _bound(identity: Identity) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((identity.host, identity.port))
    return listener
