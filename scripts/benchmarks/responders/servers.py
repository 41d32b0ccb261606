"""One simulated server of a fleet: its cached replies, and the ways in which it can fail."""

from __future__ import annotations

import socket
import zlib
from array import array
from typing import Literal

from scripts.benchmarks.responders.members import Cluster, Identity
from scripts.benchmarks.responders.replies import Reply, ReplyPattern, Words, changing_values, words_of
from scripts.benchmarks.responders.templates import Template
from tests.support.mysql.bad_servers import fill_backlog

Death = Literal["refuses", "hangs", "drops"]
DEATHS: tuple[Death, ...] = ("refuses", "hangs", "drops")
"""A failed server refuses connections, accepts them but never replies, or drops connection attempts."""
_BACKLOG = 64
_PER_SECOND = 3.0
"""The transaction rate of each cluster."""


class Server:
    """A simulated server, which listens as soon as it is created. Raises OSError if its address is taken."""

    def __init__(self, template: Template, cluster: Cluster, identity: Identity, lag: int) -> None:
        self.template = template
        self.cluster = cluster
        self.identity = identity
        self.death: Death | None = None
        self.polled = array("d")
        """The monotonic time of each poll."""
        self.listener = _bound(identity)
        self.listener.listen(_BACKLOG)
        self.listener.setblocking(False)
        self.replies: dict[tuple[tuple[bytes, ...], bytes], Reply] = {}
        """The cached replies, by session and command."""
        self._lag, self._offset = lag, zlib.crc32(cluster.master.hostname.encode()) % 10_000
        self._words: tuple[Words, list[Words]] | None = None
        self._fillers: list[socket.socket] = []

    def reply(self, pattern: ReplyPattern, *, is_poll: bool) -> Reply:
        if self._words is None:
            self._words = words_of(self.template, self.cluster, self.identity)
        return pattern.reply(*self._words, is_poll=is_poll)

    def values(self, seconds: float) -> dict[bytes, bytes]:
        """Return the server's changing values after the fleet has run for ``seconds``."""
        return changing_values(seconds, _PER_SECOND, self._lag, self._offset)

    def change(self, template: Template | None = None) -> None:
        """Clear the cached replies after a change of the cluster, or of the server's role and template."""
        self.template = template or self.template
        self.replies.clear()
        self._words = None

    def die(self, death: Death) -> None:
        """Make the listener fail. The caller deals with existing connections."""
        self.death = death
        if death == "refuses":
            self.listener.close()
            self.listener = _bound(self.identity)  # keep the address reserved
        elif death == "drops":
            self.listener.listen(0)
            self._fillers = fill_backlog(self.listener)


def _bound(identity: Identity) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((identity.host, identity.port))
    return listener
