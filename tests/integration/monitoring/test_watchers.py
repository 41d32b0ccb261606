"""Polls and watchers report missing privileges and failed servers, without delaying other servers."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from typing import Any

import pytest

from services.host.ports import free_port
from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.mysql.connection import Login, TlsFiles
from services.mysql.polling.poll import PartialPollError, PolledServer
from services.mysql.polling.poll_queries import PollQuery, Topic
from services.mysql.watching.watcher import Watcher, WatchPolicy
from tests.conftest import MakeTopology
from tests.integration.monitoring.bad_greetings import (
    BAD,
)
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy, bad_server
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until_async

QUICK = WatchPolicy(poll=0.2, heartbeat=0.2, connect_timeout=0.5, read_timeout=0.8)
PATIENT = WatchPolicy(poll=0.2, heartbeat=20.0, connect_timeout=20.0, read_timeout=20.0)
"""The policy for a real server, whose login can exceed QUICK's heartbeat on a busy machine."""


@dataclass
class WatcherLog:
    """A watcher and its observations, each with the time at which it was reported."""

    watcher: Watcher
    seen: list[tuple[float, Observation]] = field(default_factory=list)

    @property
    def outcomes(self) -> list[CheckOutcome]:
        return [observation.outcome for _, observation in self.seen]

    async def first(self, *outcomes: CheckOutcome, timeout: float = 5.0) -> Observation:
        def found() -> Observation | None:
            return next(
                (observation for _, observation in self.seen if observation.outcome in outcomes), None
            )

        return await wait_until_async(found, timeout, lambda: f"{outcomes}; seen: {self.seen}")


class Watchers:
    """Watchers in this event loop, stopped at the end of the test."""

    def __init__(self) -> None:
        self.all: list[WatcherLog] = []

    def watch(self, key: InstanceKey, login: Login, policy: WatchPolicy = QUICK) -> WatcherLog:
        seen: list[tuple[float, Observation]] = []
        watcher = Watcher(
            key, login, policy, lambda observation: seen.append((time.monotonic(), observation))
        )
        watched = WatcherLog(watcher, seen)
        self.all.append(watched)
        watcher.start()
        return watched


@pytest.fixture
async def watchers() -> AsyncIterator[Watchers]:
    watchers = Watchers()
    yield watchers
    for watched in watchers.all:
        await watched.watcher.stop()


@pytest.mark.parametrize(
    ("grants", "missing", "basics"),
    [
        ("PROCESS, REPLICATION SLAVE", ("SHOW REPLICA STATUS", "REPLICATION CLIENT"), True),
        ("REPLICATION SLAVE", ("SHOW REPLICA STATUS", "SHOW BINARY LOG STATUS"), True),
    ],
)
async def test_a_missing_privilege_is_named(
    server: StandaloneServer, watchers: Watchers, grants: str, missing: tuple[str, ...], basics: bool
) -> None:
    server.execute(
        "DROP USER IF EXISTS poor@'%'",
        "CREATE USER poor@'%' IDENTIFIED BY 'x'",
        f"GRANT {grants} ON *.* TO poor@'%'",
    )
    polled = await PolledServer.connect(server.key, Login("poor", "x"), timeout=20)
    with pytest.raises(PartialPollError) as partial:
        await polled.poll(timeout=20)
    await polled.connection.close()
    assert all(name in str(partial.value) for name in missing)
    assert "privilege" in str(partial.value)
    assert partial.value.basics_read is basics
    watched = watchers.watch(server.key, Login("poor", "x"))
    observation = await watched.first(CheckOutcome.FAILED)
    assert observation.partial_success
    assert observation.instance is None
    assert missing[0] in observation.error


async def test_a_poll_succeeds_with_a_warning_if_show_replicas_is_denied(server: StandaloneServer) -> None:
    server.execute(
        "DROP USER IF EXISTS poor@'%'",
        "CREATE USER poor@'%' IDENTIFIED BY 'x'",
        "GRANT PROCESS, REPLICATION CLIENT ON *.* TO poor@'%'",
    )
    polled = await PolledServer.connect(server.key, Login("poor", "x"), timeout=20)
    seen = await polled.poll(timeout=20)
    await polled.connection.close()
    assert seen.server_id
    assert "SHOW REPLICAS" in polled.complaint
    assert "GRANT REPLICATION SLAVE ON" in polled.complaint


async def test_a_poll_is_one_round_trip(server: StandaloneServer, login: Login) -> None:
    polled = await PolledServer.connect(server.key, login, timeout=20)
    before = server.status("Bytes_received")
    assert before
    sent: list[str] = []
    query = polled.connection.query_texts

    async def counted(sql: str, *, timeout: float, known: Any) -> Any:
        sent.append(sql)
        return await query(sql, timeout=timeout, known=known)

    polled.connection.query_texts = counted  # type: ignore[method-assign]
    instance = await polled.poll(timeout=20)
    await polled.connection.close()
    assert len(sent) == 1
    assert (instance.key, instance.server_uuid) == (server.key, server.variable("server_uuid"))
    assert instance.gtid_mode == "ON"


async def test_bad_servers_do_not_delay_the_polls_of_a_healthy_server(
    server: StandaloneServer, login: Login, watchers: Watchers
) -> None:
    """All kinds of bad server share one event loop with a healthy server that is polled every 0.2 s."""
    good = watchers.watch(server.key, login, PATIENT)
    await good.first(CheckOutcome.OK)
    wanted: list[tuple[str, WatcherLog, CheckOutcome]] = []
    async with AsyncExitStack() as stack:
        http = stack.enter_context(_http_server())
        for kind, (serve, outcome, _) in BAD.items():
            key = await stack.enter_async_context(bad_server(serve))
            wanted.append((kind, watchers.watch(key, login), outcome))
        proxy = await stack.enter_async_context(Proxy(server.key))
        proxy.dribble(0.2)
        others = {
            "waits for an HTTP request": (http, login, CheckOutcome.NOT_MYSQL),
            "dribbles as a proxy": (proxy.key, login, CheckOutcome.STALLED),
            "refuses": (InstanceKey("127.0.0.1", free_port()), login, CheckOutcome.REFUSED),
            "has no address": (InstanceKey("no-such-host.invalid", 3306), login, CheckOutcome.UNRESOLVED),
        }
        for kind, (key, its_login, outcome) in others.items():
            wanted.append((kind, watchers.watch(key, its_login), outcome))
        denied = watchers.watch(server.key, Login(server.user, "wrong"), PATIENT)
        wanted.append(("denies", denied, CheckOutcome.DENIED))
        began = time.monotonic()
        for kind, watched, outcome in wanted:
            seen = await watched.first(*CheckOutcome, timeout=3)
            assert seen.outcome is outcome, f"one that {kind}: {seen}"
            check_speed(
                watched.seen[0][0] - began,
                1.5,
                lambda kind=kind: f"one that {kind} took too long to classify",
            )
        until = time.monotonic() + 1.5
        await wait_until_async(lambda: time.monotonic() > until, 5)
        await wait_until_async(lambda: sum(at > began for at, _ in good.seen) >= 4)
        times = [at for at, _ in good.seen if at > began]
        for kind, watched, outcome in wanted:
            assert set(watched.outcomes) == {outcome}, f"one that {kind}: {watched.outcomes}"
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert set(good.outcomes) == {CheckOutcome.OK}
    check_speed(max(gaps), 1.2, lambda: "its polls were late")


class _Handler(BaseHTTPRequestHandler):
    def do_HEAD(self) -> None:
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def _http_server() -> Iterator[InstanceKey]:
    """Run Python's own HTTP server, which sends nothing until it gets a request."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as http:
        http.daemon_threads = True
        http.block_on_close = False
        thread = threading.Thread(target=http.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        try:
            yield InstanceKey("127.0.0.1", http.server_address[1])
        finally:
            http.shutdown()
            thread.join(5)


async def test_a_killed_server_is_noticed_at_once_and_polled_again_after_a_restart(
    stage: Stage, watchers: Watchers
) -> None:
    server = stage.server()
    login = Login(server.user, server.password)
    watched = watchers.watch(server.key, login, WatchPolicy(poll=60.0, dead_factor=1.0))
    await watched.first(CheckOutcome.OK)
    await wait_until_async(lambda: watched.watcher._checks.server is not None)
    killed_at = time.monotonic()
    server.signal_kill()
    await watched.first(CheckOutcome.REFUSED, CheckOutcome.LOST, timeout=2)
    noticed_at = next(at for at, observation in watched.seen if observation.outcome is not CheckOutcome.OK)
    check_speed(noticed_at - killed_at, 0.5, lambda: "the closed socket, not the next poll, must reveal it")
    await watched.first(CheckOutcome.REFUSED, timeout=2)
    server.kill()
    watched.watcher.set_fast_reconnect(True)
    watched.seen.clear()
    await asyncio.to_thread(server.start)
    await watched.first(CheckOutcome.OK, timeout=3)


async def test_a_killed_server_is_noticed_at_once_over_tls(stage: Stage, watchers: Watchers) -> None:
    server = stage.server()
    login = Login(server.user, server.password, tls=TlsFiles(verify=False), tls_always=True)
    watched = watchers.watch(server.key, login, WatchPolicy(poll=60.0))
    await watched.first(CheckOutcome.OK)
    server.signal_kill()
    await watched.first(CheckOutcome.REFUSED, CheckOutcome.LOST, timeout=1)


async def test_a_hung_master_is_noticed_by_its_ping(make_topology: MakeTopology, watchers: Watchers) -> None:
    """A server with replicas is pinged between polls. It is silent if a new connection gets no greeting."""
    topology = make_topology(replicas=1)
    account = topology.accounts.orchestray
    policy = WatchPolicy(poll=60.0, heartbeat=0.2, connect_timeout=0.5)
    watched = watchers.watch(topology.master.key, Login(account.user, account.password), policy)
    found = await watched.first(CheckOutcome.OK)
    assert found.instance is not None
    assert found.instance.replicas == (topology.replicas[0].key,)
    watched.seen.clear()
    topology.master.pause()
    paused_at = time.monotonic()
    await watched.first(CheckOutcome.SILENT, timeout=3)
    check_speed(time.monotonic() - paused_at, 1.5)
    topology.master.resume()
    watched.watcher.check_now()
    watched.seen.clear()
    await watched.first(CheckOutcome.OK, timeout=3)


async def test_a_slow_poll_is_reported_as_stalled_not_silent(
    server: StandaloneServer, login: Login, watchers: Watchers
) -> None:
    """The poll hangs and a fresh connection succeeds: the server is slow, not dead."""
    async with Proxy(server.key) as proxy:
        policy = WatchPolicy(poll=0.1, heartbeat=0.1, connect_timeout=0.5, read_timeout=0.6)
        watched = watchers.watch(proxy.key, login, policy)
        await watched.first(CheckOutcome.OK)
        polled = watched.watcher._checks.server
        assert polled is not None
        polled._queries = (PollQuery(Topic.VARIABLES, "DO SLEEP(3)", is_vital=True),)
        watched.seen.clear()
        seen = await watched.first(*CheckOutcome)
        assert seen.outcome is CheckOutcome.STALLED, "the read timeout, with no SILENT before it"
        await watched.first(CheckOutcome.OK)


async def test_a_server_is_reported_even_if_bursts_are_requested_without_pause(
    server: StandaloneServer, login: Login, watchers: Watchers
) -> None:
    watched = watchers.watch(server.key, login, PATIENT)
    await watched.first(CheckOutcome.OK)

    async def keep_requesting() -> None:
        while True:
            watched.watcher.check_now(burst=True)
            await asyncio.sleep(0)

    requests = asyncio.create_task(keep_requesting())
    try:
        await wait_until_async(lambda: len(watched.seen) > 3, 2)
    finally:
        requests.cancel()


async def test_a_stopped_watcher_closes_its_connections_and_stops_reporting(
    server: StandaloneServer, login: Login
) -> None:
    watchers = Watchers()
    watched = watchers.watch(server.key, login)
    await watched.first(CheckOutcome.OK)
    await watched.watcher.stop()
    count = len(watched.seen)
    mine = "SELECT COUNT(*) AS n FROM information_schema.processlist WHERE USER = %s"
    await wait_until_async(lambda: server.query(mine, (server.user,))[0]["n"] == 0)
    assert len(watched.seen) == count
