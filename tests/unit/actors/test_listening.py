"""The gateway's listening socket."""

from __future__ import annotations

import asyncio
import errno
import socket
import threading
from pathlib import Path

import pytest

from api.cli.preflight import PreflightError, check_host_ready
from services.config import from_mapping
from services.host.ports import bind_tcp, free_port, unmapped
from tests.support.hosts.ipv6 import needs_ipv6


@pytest.mark.parametrize("host", ["127.0.0.1", ""])
async def test_accepted_connections_have_tcp_nodelay(host: str) -> None:
    """asyncio disables Nagle's algorithm only if the listening socket declares its protocol as TCP."""
    accepted: asyncio.Queue[bool] = asyncio.Queue()

    async def connected(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        accepted_socket: socket.socket = writer.get_extra_info("socket")
        accepted.put_nowait(accepted_socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) != 0)
        writer.close()

    listening = bind_tcp(host, 0)
    async with await asyncio.start_server(connected, sock=listening):
        _, writer = await asyncio.open_connection("127.0.0.1", listening.getsockname()[1])
        assert await asyncio.wait_for(accepted.get(), 10)
        writer.close()
        await writer.wait_closed()


def _clients_seen(host: str) -> list[str]:
    """Listen on the host, and return the loopback addresses from which a connection arrives."""
    seen = []
    with bind_tcp(host, free_port()) as listening:
        listening.listen()
        for address in ("127.0.0.1", "::1"):
            try:
                socket.create_connection((address, listening.getsockname()[1]), 10).close()
            except OSError:
                continue
            connection, client = listening.accept()
            connection.close()
            seen.append(unmapped(client[0]))
    return seen


@needs_ipv6
@pytest.mark.parametrize(
    ("host", "clients"), [("", ["127.0.0.1", "::1"]), ("0.0.0.0", ["127.0.0.1"]), ("::1", ["::1"])]
)
def test_an_empty_host_accepts_both_families(host: str, clients: list[str]) -> None:
    assert _clients_seen(host) == clients


def test_an_empty_host_accepts_ipv4_on_a_kernel_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    class WithoutIpv6(socket.socket):
        def __init__(self, family: int = socket.AF_INET, *arguments: int, **named: int) -> None:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *arguments, **named)

    monkeypatch.setattr(socket, "socket", WithoutIpv6)
    assert _clients_seen("") == ["127.0.0.1"]


@needs_ipv6
def test_a_port_that_is_taken_only_on_ipv6_fails_the_start(tmp_path: Path) -> None:
    port = free_port()
    keys = {"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "o.db"), "ListenAddress": f":{port}"}
    with (
        socket.create_server(("::1", port), family=socket.AF_INET6),
        pytest.raises(
            PreflightError, match=f"ListenAddress: cannot listen on :{port}: Address already in use"
        ),
    ):
        check_host_ready(from_mapping(keys).settings, threading.Event())


def test_an_ipv6_address_that_only_resembles_a_mapped_one_is_kept() -> None:
    assert unmapped("::ffff:1:2:3") == "::ffff:1:2:3"
