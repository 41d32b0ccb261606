"""The owner of a connection's other end, from the real kernel."""

import os
import socket

import pytest

from services.host.ports import bind_tcp
from services.host.socket_owner import _tcp_owner, peer_user
from tests.support.hosts.ipv6 import needs_ipv6


@pytest.fixture
def listener():
    with bind_tcp("", 0) as listening:
        listening.listen()
        yield listening


@pytest.mark.parametrize("host", ["127.0.0.1", pytest.param("::1", marks=needs_ipv6)])
def test_a_local_client_has_its_user_until_it_closes(listener, host):
    """The kernel shows a closed socket as root's, so anyone could send a change and close at once."""
    with (
        socket.create_connection((host, listener.getsockname()[1])) as client,
        listener.accept()[0] as served,
    ):
        assert peer_user(served) == os.geteuid()
        client.shutdown(socket.SHUT_WR)
        assert peer_user(served) == os.geteuid()
        client.close()
        assert peer_user(served) is None


def test_a_remote_client_is_not_taken_for_a_local_listener_on_its_port(listener):
    port = listener.getsockname()[1]
    assert _tcp_owner(("198.51.100.7", port), ("127.0.0.1", 3000)) is None
    assert _tcp_owner(("198.51.100.7", 1), ("127.0.0.1", 3000)) is None


def test_a_unix_socket_has_its_peers_user():
    one, other = socket.socketpair()
    with one, other:
        assert peer_user(one) == os.geteuid()
