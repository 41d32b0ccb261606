"""A server whose host name stops resolving."""

import socket

import pytest

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError
from services.mysql.polling.poll import PolledServer
from services.mysql.protocol.last_addresses import remember_server
from tests.support.changes.healing import self_healing_cluster


async def test_a_server_whose_name_no_longer_resolves_is_checked_at_its_last_address(
    server_binary, monkeypatch
):
    with self_healing_cluster(server_binary, 1) as cluster:
        server, account = cluster.servers[1], cluster.topology.accounts.orchestray
        key, login = InstanceKey("pod.test", server.port), Login(account.user, account.password)
        names, resolve = {"pod.test": server.host}, socket.getaddrinfo

        def lookup(host, *arguments, **options):
            return resolve(names.get(host, host), *arguments, **options | {"flags": socket.AI_NUMERICHOST})

        async def failure():
            with pytest.raises(ConnectError, match="no such host") as raised:
                await Connection.open(key, login, timeout=5)
            return raised.value

        monkeypatch.setattr(socket, "getaddrinfo", lookup)
        polled = await PolledServer.connect(key, login, timeout=5)
        async with polled.connection:
            remember_server(await polled.poll(timeout=5))
        names.clear()
        async with await Connection.open(key, login, timeout=5) as connection:
            assert connection.key == key
        server.execute("SET GLOBAL server_id = 4242")
        assert "another server" in (await failure()).text
        server.kill()
        assert (await failure()).outcome is CheckOutcome.REFUSED
