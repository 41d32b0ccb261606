"""A write to a closed TLS socket does not break the other TLS connections of its thread."""

import asyncio
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from actors.gateway.listener import prepare_tls
from services.config import Settings
from services.host.tls_files import client_context
from services.leadership.raft.config import Address, RaftConfig
from services.leadership.raft.credentials import load_credentials
from services.mysql.login import TlsFiles, tls_context
from tests.support.hosts.certificates import Authority

HOST = "127.0.0.1"


@pytest.fixture
def files(tmp_path):
    return Authority(tmp_path).files(HOST)


def stock_contexts(files):
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.certificate, files.key)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.load_verify_locations(files.authority)
    return server, client


def own_contexts(user, files):
    """Return a server's and a client's context, of which ``user`` makes at least one."""
    if user.startswith("raft"):
        address = Address(HOST, 1)
        config = RaftConfig(
            node_id="a", members={"a": address}, bind=address, file=Path(), secret="s" * 16, tls=files
        )
        credentials = load_credentials(config)
        ends = credentials.server, credentials.clients[0]
        return [end.certificate if user == "raft certificate" else end.secret for end in ends]
    server = stock_contexts(files)[0]
    settings = Settings(SSLCertFile=str(files.certificate), SSLPrivateKeyFile=str(files.key))
    prepare_tls(server, settings, lambda: None)
    return server, client_context(str(files.authority)) if user == "HTTP" else tls_context(TlsFiles())


def connected_sockets(server, client):
    left, right = socket.socketpair()
    ends = (
        client.wrap_socket(left, server_hostname=HOST, do_handshake_on_connect=False),
        server.wrap_socket(right, server_side=True, do_handshake_on_connect=False),
    )
    for end in ends * 3:
        end.setblocking(False)
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends


def write_after_close(ends):
    ends[1].close()
    with ends[0], pytest.raises(OSError):
        ends[0].sendall(b"lost")


def use_a_socket(working, failing):
    (client, server), lost = connected_sockets(*working), connected_sockets(*failing)
    with client, server:
        write_after_close(lost)
        with pytest.raises(ssl.SSLWantReadError):
            server.recv(5)
        with pytest.raises(ssl.SSLWantReadError):
            client.recv(5)
        server.sendall(b"reply")
        assert client.recv(5) == b"reply"


def use_a_stream(working, failing):
    async def echo(reader, writer):
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    async def talk():
        lost = connected_sockets(*failing)
        async with asyncio.timeout(30), await asyncio.start_server(echo, HOST, 0, ssl=working[0]) as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=working[1])
            for turn in range(3):
                writer.write(b"ping\n")
                assert await reader.readline() == b"ping\n"
                if turn == 0:
                    write_after_close(lost)
            writer.close()
            await writer.wait_closed()

    asyncio.run(talk())


@pytest.mark.parametrize("use", [use_a_socket, use_a_stream])
@pytest.mark.parametrize("user", ["MySQL", "raft certificate", "raft secret", "HTTP"])
@pytest.mark.parametrize("is_lost_one_own", [True, False])
def test_other_connections_keep_working(use, user, is_lost_one_own, files):
    own, stock = own_contexts(user, files), stock_contexts(files)
    with ThreadPoolExecutor(1) as thread:  # a failure would outlast the test in its thread
        thread.submit(use, *((stock, own) if is_lost_one_own else (own, stock))).result()
