"""Unauthenticated connections are limited in number and duration, with and without TLS."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest

from services.host.ports import free_port
from services.leadership.consensus.messages import Message, TimeoutNow
from services.leadership.raft import listener
from services.leadership.raft.config import Address, RaftConfig
from tests.support.hosts.certificates import Authority
from tests.support.hosts.ipv6 import needs_ipv6
from tests.support.waiting import wait_until_async
from tests.unit.leadership.raft.helpers import make_peers


async def _wait_until_closed(reader: asyncio.StreamReader) -> None:
    with contextlib.suppress(OSError):
        while await reader.read(4096):
            pass


@pytest.mark.parametrize("tls", [False, True])
async def test_idle_unauthenticated_connections_do_not_lock_a_member_out_for_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tls: bool
) -> None:
    monkeypatch.setattr(listener, "_UNAUTHENTICATED_MAX", 3)
    monkeypatch.setattr(listener, "HANDSHAKE_SECONDS", 0.5)
    addresses = {name: Address("127.0.0.1", free_port()) for name in "ab"}
    authority = Authority(tmp_path) if tls else None
    received: list[tuple[str, Message]] = []
    peers = [
        make_peers(
            RaftConfig(
                node_id=name,
                members=addresses,
                bind=addresses[name],
                file=tmp_path / name,
                secret="a secret of the test, long enough",
                tls=authority.files(name) if authority else None,
            ),
            lambda sender, message: received.append((sender, message)),
        )
        for name in "ab"
    ]
    await peers[1].start()
    silent = [await asyncio.open_connection("127.0.0.1", addresses["b"].port) for _ in range(3)]
    try:
        await asyncio.wait_for(asyncio.gather(*(_wait_until_closed(reader) for reader, _ in silent)), 20)
        assert peers[1].refused == (
            "refused a raft connection from 127.0.0.1: the peer did not authenticate in time",
        )
        # From here on no handshake times out, so only the limit closes a connection.
        monkeypatch.setattr(listener, "HANDSHAKE_SECONDS", 600.0)
        more = [await asyncio.open_connection("127.0.0.1", addresses["b"].port) for _ in range(8)]
        silent += more
        closings = [asyncio.ensure_future(_wait_until_closed(reader)) for reader, _ in more]
        await wait_until_async(
            lambda: sum(task.done() for task in closings) == 5, 5, "beyond three they are turned away at once"
        )
        for _, writer in more:
            writer.close()
        await asyncio.wait_for(asyncio.gather(*closings), 20)
        await peers[0].start()
        await wait_until_async(lambda: peers[0].members["b"].connected, 5, "a is let in")
        peers[0].members["b"].send(TimeoutNow(7))
        await wait_until_async(lambda: received == [("a", TimeoutNow(7))], 5, "b hears a")
    finally:
        for _, writer in silent:
            writer.close()
        for member in peers:
            await member.stop()


@needs_ipv6
async def test_the_ipv6_wildcard_accepts_both_families_and_reports_plain_addresses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "HANDSHAKE_SECONDS", 0.1)
    port, hosts = free_port(), ("127.0.0.1", "::1")
    config = RaftConfig(
        node_id="a",
        members={"a": Address("127.0.0.1", port)},
        bind=Address("::", port),
        file=tmp_path / "a",
        secret="a secret of the test, long enough",
    )
    member = make_peers(config, lambda *_: None)
    await member.start()
    try:
        for host in hosts:
            reader, writer = await asyncio.open_connection(host, port)
            await asyncio.wait_for(_wait_until_closed(reader), 20)
            writer.close()
        await wait_until_async(lambda: len(member.refused) == 2, 5, "both are reported")
        assert member.refused == tuple(
            f"refused a raft connection from {host}: the peer did not authenticate in time" for host in hosts
        )
    finally:
        await member.stop()
