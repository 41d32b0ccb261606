"""An outage of an external system exhausts no resource that a recovery needs."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from services.config import from_mapping
from services.integrations.proxies.proxysql_admin import ProxySQLAdmin
from services.integrations.publish import webhooks
from services.integrations.publish import zookeeper as zookeeper_module
from services.integrations.publish.consul import Consul
from services.integrations.publish.etcd import Etcd
from services.integrations.publish.key_values import KeyValueError, KeyValueStore
from services.integrations.publish.processes import Limits, run_shell_script
from services.integrations.publish.zookeeper import ZooKeeper
from services.leadership.forwarding.client import Target, request_challenge
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login
from services.mysql.errors import ConnectError
from tests.support.mysql.servers import StandaloneServer
from tests.support.outside.key_value_servers import zookeeper
from tests.support.waiting import MARGIN, wait_until_async

_CALLS = 40  # more than the threads of any name resolution pool


@pytest.fixture
async def hanging_lookups(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[str]]:
    """Make lookups of ``*.invalid`` hang until the test ends, and record them. No name server is used."""
    hosts: list[str] = []
    release, resolve = threading.Event(), socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **named: Any) -> Any:
        if not host.endswith(".invalid"):
            return resolve(host, *arguments, **named)
        hosts.append(host)
        release.wait(60)
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield hosts
    release.set()
    await asyncio.get_running_loop().shutdown_default_executor()


async def _read(store: KeyValueStore) -> None:
    try:
        await store.read("mysql")
    finally:
        await store.close()


async def _log_in_by_name(server: StandaloneServer) -> None:
    key, login = InstanceKey("localhost", server.port), Login(server.user, server.password)
    await (await Connection.open(key, login, timeout=20)).close()


_SYSTEMS: dict[str, Callable[[str], Awaitable[object]]] = {
    "consul": lambda host: _read(Consul(f"http://{host}", "")),
    "etcd": lambda host: _read(Etcd([f"http://{host}"])),
    "webhooks": lambda host: webhooks._post(f"http://{host}", "1", b"", webhooks.WebhookPolicy()),
    "forwarding": lambda host: request_challenge(Target(node="n", uri=f"http://{host}")),
    "proxysql": lambda host: ProxySQLAdmin(InstanceKey(host, 6032), lambda: from_mapping({}).settings).load(),
}


@pytest.mark.parametrize("system", _SYSTEMS)
async def test_hanging_dns_lookups_of_one_system_delay_nothing_else(
    system: str, hanging_lookups: list[str], mysql_server: StandaloneServer
) -> None:
    calls = [asyncio.ensure_future(_SYSTEMS[system](f"{system}{at}.invalid")) for at in range(_CALLS)]
    try:
        await wait_until_async(lambda: len(hanging_lookups) >= 4)
        await asyncio.wait_for(asyncio.to_thread(int), 5 * MARGIN)
        await _log_in_by_name(mysql_server)
    finally:
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)


async def test_retrying_a_hanging_dns_lookup_builds_no_backlog(
    hanging_lookups: list[str], mariadb_server: StandaloneServer
) -> None:
    for _ in range(_CALLS):
        with pytest.raises(ConnectError, match="not resolved in time"):
            await Connection.open(InstanceKey("db.invalid", 3306), Login("", ""), timeout=0.005)
    assert len(hanging_lookups) <= 2
    await _log_in_by_name(mariadb_server)


async def test_hooks_run_while_the_default_executor_is_exhausted() -> None:
    loop, release = asyncio.get_running_loop(), threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(1))
    loop.run_in_executor(None, release.wait, 60)
    try:
        result = await asyncio.wait_for(run_shell_script("/bin/sh", "echo ran", {}, Limits(5, 100)), 5)
    finally:
        release.set()
    assert (result.failure, result.output) == ("", "ran")


@pytest.mark.long
async def test_a_zookeeper_outage_leaves_no_threads_and_no_queued_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with contextlib.AsyncExitStack() as cleanup:
        with zookeeper(tmp_path) as address:
            store = ZooKeeper(address)
            cleanup.push_async_callback(store.close)
            await store.write({"master": "db1"})
        threads = threading.active_count()
        with monkeypatch.context() as patch:
            patch.setattr(zookeeper_module, "CALL_SECONDS", 0.2)
            for _ in range(10):
                with pytest.raises(KeyValueError):
                    await store.write({"master": "outdated"})
        during_outage = threading.active_count()
        with zookeeper(tmp_path, port=int(address.rpartition(":")[2])):
            assert await store.read("master") == {"master": "db1"}
        assert during_outage <= threads
