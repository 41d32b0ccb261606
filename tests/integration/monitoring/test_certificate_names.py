"""Verifies the host name in the certificate of a real server, as a monitored server and as the backend."""

from __future__ import annotations

import json
import time

import pytest

from services.config import load
from services.inspection.survey import survey
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.errors import ConnectError
from services.mysql.protocol.last_addresses import LastAddress, remember_address
from services.node.health_warnings import collect_warnings
from services.policies.logins import login
from services.store.backend import backend_of
from services.store.errors import StoreError
from services.store.store import Store
from tests.support.hosts.certificates import Authority
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import orchestray

pytestmark = pytest.mark.long

NAME = "db1.invalid"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture
def server(server_binary, authority):
    stage = Stage(server_binary)
    try:
        yield stage.server()
    finally:
        stage.clear()


def _use_certificate(server, authority, name):
    authority.files(name)
    folder = authority.file.parent
    server.options |= {"ssl-cert": str(folder / f"{name}.crt"), "ssl-key": str(folder / f"{name}.key")}
    server.restart()


def _configuration(folder, server, authority, *, verifies):
    values = {
        "MySQLOrchestratorHost": server.host,
        "MySQLOrchestratorPort": server.port,
        "MySQLOrchestratorDatabase": "store",
    }
    for prefix in ("MySQLTopology", "MySQLOrchestrator"):
        keys = {"User": server.user, "Password": server.password, "UseMutualTLS": True}
        keys |= {"SSLCAFile": str(authority.file), "SSLVerifyHostname": verifies}
        values |= {prefix + key: value for key, value in keys.items()}
    file = folder / f"{verifies}.json"
    file.write_text(json.dumps(values))
    return file


async def _connect_to_both(settings, server):
    await (await Connection.open(server.key, login(settings), timeout=20)).close()
    await (await Store.open(backend_of(settings))).close()


async def test_a_certificate_of_another_host_is_refused_on_request_and_otherwise_reported(
    server, authority, tmp_path
):
    lax, strict = (_configuration(tmp_path, server, authority, verifies=value) for value in (False, True))
    settings = load([strict]).settings
    _use_certificate(server, authority, NAME)
    await _connect_to_both(load([lax]).settings, server)
    report = orchestray("check", "--config", str(lax), str(server.key)).stdout
    assert report.count("SSLVerifyHostname: is false") == 2
    with pytest.raises(ConnectError, match="not valid for"):
        await Connection.open(server.key, login(settings), timeout=20)
    with pytest.raises(StoreError, match="not valid for"):
        await Store.open(backend_of(settings))

    inventory = await survey(settings, [server.key])
    assert f"certificate of {server.key} is refused" in str(
        collect_warnings(inventory, settings, time.monotonic())
    )
    mixed = tmp_path / "mixed.json"
    mixed.write_text('{"MySQLTopologyUseMutualTLS": false}')
    report = orchestray("check", "--config", str(strict), "--config", str(mixed), str(server.key)).stdout
    assert f"has no effect on {server.key}" in report

    # While its name does not resolve, a server is reached at its last address, and still has that name.
    named = InstanceKey(NAME, server.port)
    remember_address(
        named, LastAddress(server.host, server.variable("hostname"), int(server.variable("server_id")))
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("socket.getaddrinfo", _no_such_host)
        await (await Connection.open(named, login(settings), timeout=20)).close()

    _use_certificate(server, authority, server.host)
    await _connect_to_both(settings, server)
    assert "SSLVerifyHostname" not in orchestray("check", "--config", str(strict), str(server.key)).stdout


def _no_such_host(*_, **__):
    raise OSError("no such host")
