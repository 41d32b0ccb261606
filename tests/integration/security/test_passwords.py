"""A password goes only to allowed addresses, and in clear text only where that is safe or permitted."""

import pytest

from services.config import from_mapping
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin, ProxySQLError
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import ConnectError
from services.mysql.protocol.last_addresses import LastAddress, remember_address
from services.policies.logins import login
from services.store.backend import backend_of
from services.store.errors import StoreError
from services.store.store import Store
from tests.support.hosts.certificates import Authority
from tests.support.mysql.password_listener import password_listener
from tests.unit.api.app_client import client_of, error_of, get_json, memory_node

PASSWORD = "the-password-itself"


def settings_with(**keys):
    return from_mapping({"MySQLTopologyUser": "orc", "MySQLTopologyPassword": PASSWORD, **keys}).settings


async def error_of_server(key, **keys):
    with pytest.raises(ConnectError) as raised:
        await Connection.open(key, login(settings_with(**keys)), timeout=10)
    return str(raised.value)


async def error_of_backend(key, **keys):
    backend = {"Host": key.hostname, "Port": key.port, "Database": "d", "User": "u", "Password": PASSWORD}
    settings = settings_with(**keys, **{f"MySQLOrchestrator{name}": value for name, value in backend.items()})
    with pytest.raises(StoreError) as raised:
        await Store.open(backend_of(settings))
    return str(raised.value)


async def error_of_proxy(key, **keys):
    with pytest.raises(ProxySQLError) as raised:
        await ProxySQLAdmin(key, lambda: settings_with(ProxySQLAdminPassword=PASSWORD, **keys)).servers()
    return str(raised.value)


@pytest.mark.parametrize("plugin", ["mysql_clear_password", "dialog"])
@pytest.mark.parametrize("log_in", [error_of_server, error_of_backend, error_of_proxy])
async def test_no_login_sends_a_clear_text_password_unless_that_is_allowed(plugin, log_in):
    with password_listener(plugin) as listener:
        assert "AllowCleartextPasswords" in await log_in(listener.key)
        assert listener.received and PASSWORD.encode() not in listener.received
        await log_in(listener.key, AllowCleartextPasswords=True)
        assert PASSWORD.encode() in listener.received


@pytest.mark.parametrize("is_always", [False, True])
async def test_only_verified_tls_carries_a_clear_text_password(tmp_path, is_always):
    authority, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    tls = {"MySQLTopologyUseMutualTLS": is_always}
    verified = {**tls, "MySQLTopologySSLCAFile": str(authority.file)}
    with password_listener() as plain, password_listener(files=other.files("127.0.0.1")) as foreign:
        assert is_always or "AllowCleartextPasswords" in await error_of_server(plain.key, **verified)
        for listener in (plain, foreign):
            await error_of_server(listener.key, **verified)
            assert PASSWORD.encode() not in listener.received
    with password_listener(files=authority.files("127.0.0.1")) as listener:
        for keys in (tls, {**verified, "MySQLTopologySSLSkipVerify": True}):
            assert "AllowCleartextPasswords" in await error_of_server(listener.key, **keys)
        assert PASSWORD.encode() not in listener.received
        await error_of_server(listener.key, **verified)
        assert PASSWORD.encode() in listener.received


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "::ffff:127.0.0.1", "0x7f.1", "gone.invalid"])
async def test_an_address_outside_the_networks_is_not_contacted_under_any_name(host):
    with password_listener() as listener:
        key, lax = InstanceKey(host, listener.key.port), {"AllowCleartextPasswords": True}
        if host == "gone.invalid":
            remember_address(key, LastAddress("127.0.0.1", "db1", 1))
        error = await error_of_server(key, MySQLTopologyAllowedNetworks=["127.0.1.0/24"], **lax)
        assert "outside MySQLTopologyAllowedNetworks" in error and not listener.connections
        for networks in ([], ["10.0.0.0/8", "127.0.0.1"]):
            listener.received = b""
            await error_of_server(key, MySQLTopologyAllowedNetworks=networks, **lax)
            assert PASSWORD.encode() in listener.received


async def test_resolve_probes_only_the_allowed_networks(tmp_path):
    with password_listener(host="127.0.0.2") as listener:
        path = f"resolve/127.0.0.2/{listener.key.port}"
        async with (
            memory_node(tmp_path, MySQLTopologyAllowedNetworks=["127.0.0.1"]) as node,
            client_of(node) as http,
        ):
            assert "outside MySQLTopologyAllowedNetworks" in await error_of(http, path)
        assert not listener.connections
        async with memory_node(tmp_path) as node, client_of(node) as http:
            assert (await get_json(http, path))["Code"] == "OK"
