"""A connection classifies every kind of bad server correctly and within the timeout, also over TLS."""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from typing import Any

import pytest

from services.host.ports import free_port
from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.mysql.connection import Connection, Login, TlsFiles
from services.mysql.errors import ConnectError, LostError, MySQLError, StatementError
from services.mysql.polling.classification import ClassifyingQueries
from services.mysql.polling.poll import PolledServer
from services.mysql.watching.watcher import Watcher, WatchPolicy
from tests.integration.monitoring.bad_greetings import (
    BAD,
)
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy, bad_server
from tests.support.mysql.servers import Stage, StandaloneServer, connect
from tests.support.waiting import wait_until, wait_until_async


async def _connect_error(key: InstanceKey, login: Login, timeout: float = 0.5) -> ConnectError:
    """Assert that connecting fails within the timeout, and return the error."""
    began = time.monotonic()
    with pytest.raises(ConnectError) as failed:
        await Connection.open(key, login, timeout=timeout)
    check_speed(time.monotonic() - began, timeout + 0.4, lambda: "beyond its timeout")
    assert str(failed.value).startswith(f"{key}: ")
    return failed.value


# Connecting


@pytest.mark.parametrize("kind", BAD)
async def test_a_bad_server_is_classified_within_the_timeout(kind: str, login: Login) -> None:
    serve, outcome, text = BAD[kind]
    async with bad_server(serve) as key:
        error = await _connect_error(key, login, timeout=0.5 if outcome.is_timeout else 20)
    assert error.outcome is outcome
    assert text in str(error)


async def test_an_unknown_hostname_is_reported_as_unresolved(login: Login) -> None:
    error = await _connect_error(InstanceKey("no-such-host.invalid", 3306), login)
    assert error.outcome is CheckOutcome.UNRESOLVED
    assert "'no-such-host.invalid'" in str(error)


@pytest.mark.parametrize("name", ["x" * 300, "a..b", "\udcff"])
async def test_a_malformed_hostname_is_reported_as_unresolved(name: str, login: Login) -> None:
    assert (await _connect_error(InstanceKey(name, 3306), login)).outcome is CheckOutcome.UNRESOLVED


async def test_a_closed_port_is_reported_as_refused(login: Login) -> None:
    error = await _connect_error(InstanceKey("127.0.0.1", free_port()), login, timeout=20)
    assert error.outcome is CheckOutcome.REFUSED
    assert "connection refused" in str(error)


async def test_a_paused_server_is_reported_as_silent(stage: Stage) -> None:
    server = stage.server()
    server.pause()
    error = await _connect_error(server.key, Login(server.user, server.password))
    assert error.outcome is CheckOutcome.SILENT


async def test_a_wrong_password_is_reported_as_denied_and_not_shown(server: StandaloneServer) -> None:
    error = await _connect_error(server.key, Login(server.user, "hunter2"), timeout=20)
    assert (error.outcome, error.errno) == (CheckOutcome.DENIED, 1045)
    assert "check MySQLTopologyUser and MySQLTopologyPassword" in str(error)
    assert "hunter2" not in str(error)


async def test_a_locked_account_is_reported_as_denied_with_the_fix(server: StandaloneServer) -> None:
    server.execute("CREATE USER IF NOT EXISTS shut@'%' IDENTIFIED BY 'x' ACCOUNT LOCK")
    error = await _connect_error(server.key, Login("shut", "x"), timeout=20)
    assert (error.outcome, error.errno) == (CheckOutcome.DENIED, 3118)
    assert "ACCOUNT UNLOCK" in str(error)


async def test_a_server_at_max_connections_counts_as_up(server: StandaloneServer) -> None:
    server.execute("CREATE USER IF NOT EXISTS plain@'%' IDENTIFIED BY 'x'")
    with server.root() as keeper, keeper.cursor() as cursor, contextlib.ExitStack() as others:
        cursor.execute("SET GLOBAL max_connections = 1")
        others.callback(cursor.execute, "SET GLOBAL max_connections = DEFAULT")

        def is_full() -> Any:
            try:
                others.enter_context(connect(server, server.account))
            except Exception as error:  # PyMySQL's
                return error
            return None

        wait_until(is_full)
        error = await _connect_error(server.key, Login("plain", "x"), timeout=20)
    assert (error.outcome, error.errno) == (CheckOutcome.REJECTED, 1040)
    assert error.outcome.has_replied
    assert "raise max_connections" in str(error)


async def test_exceeding_max_user_connections_is_reported_as_rejected(
    server: StandaloneServer,
) -> None:
    server.execute("CREATE USER IF NOT EXISTS one@'%' IDENTIFIED BY 'x' WITH MAX_USER_CONNECTIONS 1")
    first = await Connection.open(server.key, Login("one", "x"), timeout=20)
    error = await _connect_error(server.key, Login("one", "x"), timeout=20)
    await first.close()
    assert error.outcome is CheckOutcome.REJECTED
    assert "max_user_connections" in str(error)


async def test_a_garbage_greeting_always_raises_connect_error(login: Login) -> None:
    """The greetings have valid headers and random bodies. The error must come within the timeout."""
    for seed in range(60):
        noise = random.Random(seed)
        body = bytes([0x0A]) + noise.randbytes(noise.choice([0, 3, 40, 90]))
        packet = len(body).to_bytes(3, "little") + b"\x00" + body

        async def speak(
            reader: asyncio.StreamReader,
            writer: asyncio.StreamWriter,
            packet: bytes = packet,
            noise: random.Random = noise,
        ) -> None:
            writer.write(packet + noise.randbytes(30))
            await writer.drain()
            await reader.read(10)
            writer.close()

        async with bad_server(speak) as key:
            await _connect_error(key, login)


async def test_a_corrupted_reply_raises_no_exception_other_than_mysql_error(
    server: StandaloneServer, login: Login
) -> None:
    for seed in range(60):
        noise = random.Random(seed)

        async def corrupt_replies(
            reader: asyncio.StreamReader, writer: asyncio.StreamWriter, noise: random.Random = noise
        ) -> None:
            upstream_reader, upstream_writer = await asyncio.open_connection(server.host, server.port)
            query_sent = False

            async def replies() -> None:
                while data := bytearray(await upstream_reader.read(65536)):
                    if query_sent and len(data) > 12:
                        for _ in range(3):
                            data[noise.randrange(5, len(data))] = noise.randrange(256)
                    writer.write(bytes(data))
                writer.close()

            passing = asyncio.ensure_future(replies())
            try:
                while data := await reader.read(65536):
                    query_sent = query_sent or b"@@version" in data
                    upstream_writer.write(data)
            finally:
                passing.cancel()
                upstream_writer.transport.abort()

        async with bad_server(corrupt_replies) as key:
            connection = await Connection.open(key, login, timeout=20)
            sql = "SELECT @@version AS v, 1 AS a; SHOW GLOBAL VARIABLES LIKE 'r%'"
            with contextlib.suppress(MySQLError):
                await connection.query(sql, timeout=0.3)
            connection.abort()


# Queries


async def test_a_query_that_times_out_closes_the_connection(server: StandaloneServer, login: Login) -> None:
    connection = await Connection.open(server.key, login, timeout=20)
    began = time.monotonic()
    with pytest.raises(LostError, match=r"no response within 0\.2 s") as lost:
        await connection.query("SELECT SLEEP(20)", timeout=0.2)
    check_speed(time.monotonic() - began, 0.6)
    assert lost.value.timed_out
    assert lost.value.outcome is CheckOutcome.STALLED
    assert connection.closed
    with pytest.raises(LostError):
        await connection.query("SELECT 1", timeout=1)


@pytest.mark.parametrize(("cuts", "outcome"), [(False, CheckOutcome.STALLED), (True, CheckOutcome.LOST)])
async def test_a_truncated_reply_is_reported_as_stalled_or_lost(
    server: StandaloneServer, login: Login, cuts: bool, outcome: CheckOutcome
) -> None:
    async with Proxy(server.key) as proxy:
        polled = await PolledServer.connect(proxy.key, login, timeout=20)
        assert (await polled.poll(timeout=20)).server_uuid
        proxy.end_replies(after=100, cuts=cuts)
        began = time.monotonic()
        with pytest.raises(LostError) as lost:
            await polled.poll(timeout=20 if cuts else 0.5)
        check_speed(time.monotonic() - began, 0.9)
        assert lost.value.outcome is outcome


async def test_a_poll_times_out_if_the_reply_arrives_too_slowly(
    server: StandaloneServer, login: Login
) -> None:
    async with Proxy(server.key) as proxy:
        polled = await PolledServer.connect(proxy.key, login, timeout=20)
        proxy.dribble(0.05)
        began = time.monotonic()
        with pytest.raises(LostError) as lost:
            await polled.poll(timeout=0.5)
        check_speed(time.monotonic() - began, 0.9)
        assert lost.value.timed_out


async def test_an_error_packet_leaves_the_connection_usable(server: StandaloneServer, login: Login) -> None:
    connection = await Connection.open(server.key, login, timeout=20)
    with pytest.raises(StatementError) as refused:
        await connection.query("SELECT 1; SELECT nonsense; SELECT 3", timeout=20)
    assert refused.value.errno == 1054
    assert await connection.query("SELECT 1 AS a; SELECT 2 AS b", timeout=20) == [[{"a": 1}], [{"b": 2}]]
    await connection.close()


async def test_a_killed_connection_is_reported_as_lost(server: StandaloneServer, login: Login) -> None:
    connection = await Connection.open(server.key, login, timeout=20)
    server.execute(f"KILL {connection.thread_id}")
    with pytest.raises(LostError) as lost:
        await connection.query("SELECT 1", timeout=20)
    assert not lost.value.timed_out


async def test_connections_are_kept_no_longer_than_their_lifetime(
    server: StandaloneServer, login: Login
) -> None:
    seen: list[Observation] = []
    queries = ClassifyingQueries(data_center="SELECT 'east'")
    policy = WatchPolicy(poll=0.1, lifetime=0.3, queries=queries)
    watcher = Watcher(server.key, login, policy, seen.append)
    kept: set[tuple[int, int]] = set()

    def has_reconnected_twice() -> bool:
        of_polls, of_queries = watcher._checks.server, watcher._checks.classifier._connection
        if of_polls is not None and of_queries is not None:
            kept.add((of_polls.connection.thread_id, of_queries.thread_id))
        return all(len({pair[which] for pair in kept}) >= 3 for which in (0, 1))

    watcher.start()
    try:
        await wait_until_async(has_reconnected_twice)
        polls = len(seen)
    finally:
        await watcher.stop()
    assert {observation.outcome for observation in seen} == {CheckOutcome.OK}
    assert polls > len(kept), "connections are reused within their lifetime"


# TLS


async def test_mixed_tls_connects_a_require_ssl_account_and_still_reports_a_wrong_password(
    server: StandaloneServer,
) -> None:
    """Without TLS, such an account is refused with error 1045, as if the password were wrong."""
    server.execute("CREATE USER secure@'%' IDENTIFIED BY 'x' REQUIRE SSL")
    try:
        error = await _connect_error(server.key, Login("secure", "x"), timeout=20)
        assert (error.outcome, error.errno) == (CheckOutcome.DENIED, 1045)
        mixed = Login("secure", "x", tls=TlsFiles(verify=False))
        connection = await Connection.open(server.key, mixed, timeout=20)
        ((row,),) = await connection.query("SHOW SESSION STATUS LIKE 'Ssl_cipher'", timeout=20)
        assert row["Value"]
        await connection.close()
        for files in (TlsFiles(verify=False), TlsFiles(ca="/no/such/file.pem")):
            wrong = Login("secure", "y", tls=files)
            error = await _connect_error(server.key, wrong, timeout=20)
            assert (error.outcome, error.errno) == (CheckOutcome.DENIED, 1045)
    finally:
        server.execute("DROP USER secure@'%'")


@pytest.mark.parametrize("always", [True, False])
async def test_tls_is_used_always_or_only_when_the_server_requires_it(
    server: StandaloneServer, login: Login, always: bool
) -> None:
    tls = Login(login.user, login.password, tls=TlsFiles(verify=False), tls_always=always)

    async def cipher() -> str:
        connection = await Connection.open(server.key, tls, timeout=20)
        rows = await connection.query("SHOW SESSION STATUS LIKE 'Ssl_cipher'", timeout=20)
        await connection.close()
        return str(rows[0][0]["Value"])

    assert bool(await cipher()) is always
    server.execute("SET GLOBAL require_secure_transport = ON")
    try:
        assert await cipher()
        if not always:
            error = await _connect_error(server.key, login, timeout=20)
            assert (error.outcome, error.errno) == (CheckOutcome.DENIED, 3159)
            assert "MySQLTopologyUseMixedTLS" in str(error)
    finally:
        server.execute("SET GLOBAL require_secure_transport = OFF")


async def test_an_untrusted_certificate_fails_the_connection(server: StandaloneServer, login: Login) -> None:
    other = server.data_directory / "client-cert.pem"  # not the authority that signed the server's
    tls = Login(login.user, login.password, tls=TlsFiles(ca=str(other)), tls_always=True)
    error = await _connect_error(server.key, tls, timeout=20)
    assert error.outcome is CheckOutcome.REJECTED
    assert "certificate" in str(error).lower()
