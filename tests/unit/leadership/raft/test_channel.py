"""The handshake and frame encryption between raft members, and TLS with generated certificates."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from services.host.ports import free_port
from services.leadership.consensus.messages import Message, TimeoutNow
from services.leadership.raft.channel import Channel, client_handshake, server_handshake
from services.leadership.raft.config import Address, RaftConfig, TlsFiles
from services.leadership.raft.errors import PeerError, RaftConfigurationError
from services.leadership.raft.own_end import LocalEndpoint
from tests.support.hosts.certificates import Authority
from tests.support.waiting import wait_until_async
from tests.unit.leadership.raft.helpers import make_peers

SECRET = "a secret of the test, long enough"
NEW_SECRET = "the secret after a rotation"


def config(node_id: str, folder: Path, *, members: str = "ab", **more: object) -> RaftConfig:
    addresses = {name: Address("127.0.0.1", free_port()) for name in members}
    given = {"secret": SECRET, **more}
    return RaftConfig(
        node_id=node_id,
        members=addresses,
        bind=addresses[node_id],
        file=folder / node_id,
        **given,  # type: ignore[arg-type]
    )


class InMemoryConnection:
    """Connects two channels and records the bytes sent, so that a test can replay or modify them."""

    def __init__(self) -> None:
        self.sent: list[bytes] = []
        self.readers = [asyncio.StreamReader(), asyncio.StreamReader()]

    def end(self, number: int) -> Channel:
        wire = self

        class Writer:
            def write(self, data: bytes) -> None:
                wire.sent.append(data)
                wire.readers[1 - number].feed_data(data)

        return Channel(self.readers[number], Writer())  # type: ignore[arg-type]


async def handshake(
    client_config: RaftConfig, server_config: RaftConfig, *, expected_member: str = "b"
) -> tuple[InMemoryConnection, Channel, Channel]:
    wire = InMemoryConnection()
    client, server = wire.end(0), wire.end(1)

    async def accept() -> None:
        try:
            await server_handshake(server, server_config, LocalEndpoint(server_config).standing)
            LocalEndpoint(server_config).admit(server)
        except PeerError:
            wire.readers[0].feed_eof()  # the server closes the connection
            raise

    results = await asyncio.gather(
        client_handshake(
            client,
            client_config,
            LocalEndpoint(client_config).standing,
            expected_member,
            client_config.secret,
        ),
        accept(),
        return_exceptions=True,
    )
    for result in reversed(results):
        if isinstance(result, BaseException):
            raise result
    return wire, client, server


async def test_the_handshake_identifies_both_members_and_frames_are_encrypted(tmp_path: Path) -> None:
    wire, client, server = await handshake(config("a", tmp_path), config("b", tmp_path))
    assert (client.member, server.member) == ("b", "a")
    client.write(b"a decision")
    assert b"a decision" not in b"".join(wire.sent)
    assert await server.read() == b"a decision"


async def test_a_replayed_or_modified_frame_is_refused(tmp_path: Path) -> None:
    for change in (lambda frame: frame, lambda frame: frame[:-1] + bytes([frame[-1] ^ 1])):
        wire, client, server = await handshake(config("a", tmp_path), config("b", tmp_path))
        client.write(b"once")
        await server.read()
        wire.readers[1].feed_data(change(wire.sent[-1]))
        with pytest.raises(PeerError, match="modified in transit"):
            await server.read()


@pytest.mark.parametrize(
    ("client_config", "server_config", "error_text"),
    [
        ({"secret": "another one, long enough too"}, {}, "another secret"),
        ({"secret": None}, {}, "another secret"),
        ({}, {"secret": None}, "another secret"),
        ({"members": "acd"}, {}, "does not have this node in its RaftNodes: a, c, d"),
        ({"node_id": "c:1", "members": ("a", "b", "c:1")}, {}, "not in the RaftNodes of this node"),
    ],
)
async def test_a_wrong_secret_or_an_unlisted_member_fails_the_handshake(
    tmp_path: Path, client_config: dict[str, object], server_config: dict[str, object], error_text: str
) -> None:
    caller = config(str(client_config.pop("node_id", "a")), tmp_path, **client_config)  # type: ignore[arg-type]
    with pytest.raises(PeerError, match=error_text):
        await handshake(caller, config("b", tmp_path, **server_config))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "accepted", [{"secret": NEW_SECRET, "second_secret": SECRET}, {"second_secret": NEW_SECRET}]
)
async def test_either_secret_is_accepted(tmp_path: Path, accepted: dict[str, str]) -> None:
    _, client, server = await handshake(config("a", tmp_path), config("b", tmp_path, **accepted))
    client.write(b"sealed")
    assert await server.read() == b"sealed"


async def test_members_with_different_member_lists_connect_and_exchange_the_lists(tmp_path: Path) -> None:
    _, client, server = await handshake(
        config("a", tmp_path, members="abc"), config("b", tmp_path, members="abd")
    )
    assert (client.standing.members, server.standing.members) == (frozenset("abd"), frozenset("abc"))


async def test_an_address_that_leads_to_another_member_is_noticed(tmp_path: Path) -> None:
    with pytest.raises(PeerError, match="an address is wrong"):
        await handshake(config("a", tmp_path, members="abc"), config("c", tmp_path, members="abc"))


async def test_an_oversized_frame_is_refused(tmp_path: Path) -> None:
    _, client, server = await handshake(config("a", tmp_path), config("b", tmp_path))
    client.write(b"x" * (2 * 1024 * 1024))
    with pytest.raises(PeerError, match="at most"):
        await server.read()


@pytest.mark.parametrize(
    ("certificate_of_a", "error_text"),
    [("a", ""), ("z", "the certificate of a is issued for z"), ("foreign", "foreign")],
)
async def test_mutual_tls_accepts_only_a_trusted_certificate_in_the_members_name(
    tmp_path: Path, certificate_of_a: str, error_text: str
) -> None:
    authority = Authority(tmp_path)
    foreign = tmp_path / "foreign"
    foreign.mkdir()
    of_a = Authority(foreign).files("a") if error_text == "foreign" else authority.files(certificate_of_a)
    addresses = {name: Address("127.0.0.1", free_port()) for name in "ab"}
    configs = [
        RaftConfig(node_id=name, members=addresses, bind=addresses[name], file=tmp_path / "log", tls=files)
        for name, files in (("a", of_a), ("b", authority.files("b")))
    ]
    received: list[tuple[str, Message]] = []
    peers = [
        make_peers(member_config, lambda sender, message: received.append((sender, message)))
        for member_config in configs
    ]
    try:
        for member in peers:
            await member.start()
        a_to_b, b_to_a = peers[0].members["b"], peers[1].members["a"]
        if error_text:
            await wait_until_async(
                lambda: "not connected yet" not in b_to_a.error and b_to_a.error, 5, "b tried"
            )
            await wait_until_async(
                lambda: "not connected yet" not in a_to_b.error and a_to_b.error, 5, "a tried"
            )
            assert not peers[1].can_receive_from("a")
            assert not a_to_b.connected
            assert (
                error_text if error_text != "foreign" else "its certificate is not accepted"
            ) in b_to_a.error
            if error_text == "foreign":
                assert "its certificate is not accepted" in a_to_b.error
                assert str(of_a.authority) in a_to_b.error
            return
        await wait_until_async(lambda: a_to_b.connected and b_to_a.connected, 5, "both are connected")
        a_to_b.send(TimeoutNow(7))
        await wait_until_async(lambda: received == [("a", TimeoutNow(7))], 5, "b has the message")
    finally:
        for member in peers:
            await member.stop()


def test_unusable_tls_files_are_named_in_the_error(tmp_path: Path) -> None:
    files = TlsFiles(tmp_path / "c", tmp_path / "k", tmp_path / "a")
    with pytest.raises(RaftConfigurationError, match=str(tmp_path / "c")):
        make_peers(config("a", tmp_path, tls=files), lambda *_: None)


async def test_connecting_to_a_non_loopback_address_requires_tls_or_a_secret(tmp_path: Path) -> None:
    members = {"a": Address("127.0.0.1", free_port()), "b": Address("192.0.2.1", 1)}
    peers = make_peers(
        RaftConfig(node_id="a", members=members, bind=members["a"], file=tmp_path / "log"), lambda *_: None
    )
    await peers.start()
    try:
        peer = peers.members["b"]
        await wait_until_async(lambda: "neither TLS files nor a secret" in peer.error, 5, "it is refused")
    finally:
        await peers.stop()


def test_a_short_secret_is_refused(tmp_path: Path) -> None:
    with pytest.raises(RaftConfigurationError, match="can be guessed"):
        config("a", tmp_path, secret="short")
