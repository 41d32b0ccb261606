"""Resolving members' host names when DNS hangs or fails, or returns several addresses."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from services.host import host_addresses
from services.host.host_addresses import HostAddresses
from services.host.ports import free_port
from services.leadership.raft.config import Address, RaftConfig
from tests.support.waiting import wait_until_async
from tests.unit.leadership.raft.helpers import make_peers

SECRET = "a secret of the test, long enough"


class FakeNameServer:
    """Resolves names from ``answers``. A lookup of any other name hangs until the test ends."""

    def __init__(self) -> None:
        self.answers: dict[str, list[str] | OSError] = {}
        self.lookups: list[str] = []
        self.unblocked = threading.Event()

    def getaddrinfo(self, host: str, port: int, **_: Any) -> list[tuple[Any, ...]]:
        self.lookups.append(host)
        if host not in self.answers:
            self.unblocked.wait(30)
            raise socket.gaierror(socket.EAI_AGAIN, "try again")
        answer = self.answers[host]
        if isinstance(answer, OSError):
            raise answer
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (number, port)) for number in answer]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNameServer]:
    server = FakeNameServer()
    monkeypatch.setattr(host_addresses, "_LOOKUP_SECONDS", 0.05)
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    yield server
    server.unblocked.set()


async def test_a_hung_lookup_is_not_repeated_and_does_not_block_other_lookups(names: FakeNameServer) -> None:
    names.answers["well"] = ["127.0.0.1"]
    hanging = {f"hangs{number}": HostAddresses(fresh_seconds=0) for number in range(8)}
    for _ in range(3):
        for host, resolver in hanging.items():
            await resolver.look_up(host)
            assert not resolver.known(host) and "not resolved in time" in resolver.errors[host]
    await wait_until_async(lambda: sorted(names.lookups) == sorted(hanging))
    await look_up_until(HostAddresses(), "well", ("127.0.0.1",), "")
    assert await asyncio.wait_for(asyncio.to_thread(lambda: "at once"), 5) == "at once"


async def look_up_until(resolver: HostAddresses, host: str, addresses: tuple[str, ...], error: str) -> None:
    async with asyncio.timeout(20):
        while True:
            await resolver.look_up(host)
            found = resolver.errors.get(host, "")
            if resolver.known(host) == addresses and (error in found if error else not found):
                return
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("fails", [None, socket.gaierror(socket.EAI_NONAME, "no such name")])
async def test_the_last_known_address_is_used_if_a_lookup_hangs_or_fails(
    names: FakeNameServer, fails: OSError | None
) -> None:
    names.answers["member"] = ["192.0.2.1"]
    member = HostAddresses(fresh_seconds=0)
    await look_up_until(member, "member", ("192.0.2.1",), "")
    del names.answers["member"]
    if fails is not None:
        names.answers["member"] = fails
    await look_up_until(member, "member", ("192.0.2.1",), "no such name" if fails else "not resolved in time")
    names.answers["member"] = ["192.0.2.2"]
    names.unblocked.set()
    await look_up_until(member, "member", ("192.0.2.2",), "")


async def test_an_invalid_host_name_is_reported(
    names: FakeNameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()
    await look_up_until(HostAddresses(), "a..b", (), "'a..b' is not a valid host name")


async def test_a_member_is_found_at_its_second_address_and_again_without_a_name_server(
    names: FakeNameServer, tmp_path: Path
) -> None:
    """This happens when a name has IPv6 and IPv4 addresses and the member listens on only one."""
    ports = {name: free_port() for name in "ab"}
    names.answers = {
        "a.test": ["127.0.0.1"],
        "b.test": ["127.0.0.77", "127.0.0.1"],
        "127.0.0.1": ["127.0.0.1"],
    }
    members = {name: Address(f"{name}.test", port) for name, port in ports.items()}
    both = [
        make_peers(
            RaftConfig(
                node_id=name,
                members=members,
                bind=Address("127.0.0.1", port),
                file=tmp_path / name,
                secret=SECRET,
            ),
            lambda *_: None,
        )
        for name, port in ports.items()
    ]
    try:
        for peers in both:
            await peers.start()
        b = both[0].members["b"]
        await wait_until_async(lambda: b.connected, 5, lambda: b.error)
        names.answers["b.test"] = socket.gaierror(socket.EAI_AGAIN, "no name server")
        await both[1].stop()
        await wait_until_async(lambda: "no name server; at its last known" in b.error, 5, lambda: b.error)
        both[1] = make_peers(both[1]._own.config, lambda *_: None)
        await both[1].start()
        await wait_until_async(lambda: b.connected, 5, lambda: b.error)
    finally:
        for peers in both:
            await peers.stop()
