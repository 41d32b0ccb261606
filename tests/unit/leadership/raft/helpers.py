import asyncio
import contextlib
from dataclasses import replace

from services.host.ports import free_port
from services.leadership.consensus.messages import TimeoutNow
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peers import Peers
from tests.support.waiting import wait_until_async

SECRET = "a secret of the test, long enough"
HOST = "127.0.0.1"


def make_peers(config, receive):
    """Return the peer connections of a member that has no raft log."""
    own = LocalEndpoint(config)
    own.is_ready.set()
    return Peers(own, receive)


class Pair:
    """The connections of the members a and b. ``of_a`` and ``of_b`` change their configurations."""

    def __init__(self, folder, of_a=None, of_b=None):
        self.addresses = {name: Address(HOST, free_port()) for name in "ab"}
        self.configs, self.received, self._running = {}, [], []
        for name, changes in (("a", of_a), ("b", of_b)):
            config = RaftConfig(
                node_id=name, members=self.addresses, bind=self.addresses[name], file=folder, secret=SECRET
            )
            self.configs[name] = replace(config, **changes or {})

    def configure(self, name, **changes):
        self.configs[name] = replace(self.configs[name], **changes)

    async def __aenter__(self):
        self.a, self.b = (make_peers(self.configs[name], self._receive) for name in "ab")
        for member in (self.b, self.a):
            self._running.append(member)
            await member.start()
        return self

    async def __aexit__(self, *_):
        for member in self._running:
            await member.stop()

    def _receive(self, sender, message):
        self.received.append((sender, message))

    def reports(self):
        return [(peer.error, member.refused) for member in self._running for peer in member.members.values()]

    async def until(self, condition):
        await wait_until_async(condition, 10, self.reports)

    async def exchange(self, message=TimeoutNow(7)):  # noqa: B008
        """Send a message in each direction until both have arrived. A reconnection may lose one."""

        def have_arrived():
            self.a.send("b", message)
            self.b.send("a", message)
            return ("a", message) in self.received and ("b", message) in self.received

        self.received.clear()
        await self.until(have_arrived)

    async def refused(self, at_a, at_b):
        """Wait until a's error for its connection to b, and b's reason for refusing it, have these texts."""
        await self.until(lambda: at_a in self.a.members["b"].error and at_b in " ".join(self.b.refused))
        assert not self.a.members["b"].connected
        assert not self.b.can_receive_from("a")


class Relay:
    """Forwards TCP connections to ``target``, and records the bytes of each direction.

    With ``contexts``, a server's and a client's, it terminates TLS on both sides.
    """

    def __init__(self, target, contexts=(None, None)):
        self.address = Address(HOST, free_port())
        self.requests, self.replies = bytearray(), bytearray()
        self.change = lambda data: data
        self._target, self._contexts = target, contexts

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, HOST, self.address.port, ssl=self._contexts[0])
        return self

    async def __aexit__(self, *_):
        self._server.close()
        self._server.abort_clients()
        await self._server.wait_closed()

    async def _serve(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            from_target, to_target = await asyncio.open_connection(
                HOST, self._target.port, ssl=self._contexts[1]
            )
            await asyncio.gather(
                self._copy(reader, to_target, self.requests), self._copy(from_target, writer, self.replies)
            )

    async def _copy(self, reader, writer, record):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65536):
                record += data
                writer.write(self.change(data))
