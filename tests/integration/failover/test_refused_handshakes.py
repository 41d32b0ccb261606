"""A server that has sent its greeting is up, even if TLS or authentication cannot be negotiated with it."""

from __future__ import annotations

import contextlib
import ssl
from dataclasses import replace

import pytest

from services.mysql.connection import Connection, Login, TlsFiles, tls_context
from services.mysql.errors import ConnectError
from services.sandbox.binaries import find_mariadbd
from tests.support.changes.dba_actions import (
    commit,
    execute,
    is_writable,
    rows_of,
    run_command,
    wait_for_finding,
)
from tests.support.changes.healing import self_healing_cluster
from tests.support.changes.unmanaged import UNMANAGED
from tests.support.hosts.certificates import Authority
from tests.support.mysql.servers import Stage

long = pytest.mark.long


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "ours")


@pytest.fixture
def stranger(tmp_path):
    return Authority(tmp_path / "theirs")


@pytest.fixture
def start_server(server_binary):
    with contextlib.ExitStack() as cleanups:
        cleanups.callback((stage := Stage(server_binary)).clear)
        yield stage.server


def tls_options(authority, name="127.0.0.1"):
    files = authority.files(name)
    return {
        "ssl-ca": str(authority.file),
        "ssl-cert": str(files.certificate),
        "ssl-key": str(files.key),
    }


def verifying(server, authority, **files):
    return Login(server.user, server.password, tls=TlsFiles(ca=str(authority.file), **files), tls_always=True)


async def assert_up_but_refused(server, login, cause):
    with pytest.raises(ConnectError, match=cause) as refused:
        await Connection.open(server.key, login, timeout=20)
    assert refused.value.outcome.has_replied, refused.value


async def test_a_failed_tls_handshake_shows_that_the_server_is_up(start_server, authority, stranger):
    server = start_server(tls_options(authority, "db1.invalid") | {"tls-version": "TLSv1.2"})
    login = verifying(server, authority)
    await (await Connection.open(server.key, login, timeout=20)).close()

    await assert_up_but_refused(server, verifying(server, stranger), "certificate verify failed")
    await assert_up_but_refused(server, verifying(server, authority, verifies_name=True), "not valid for")
    await assert_up_but_refused(server, verifying(server, authority, certificate="/no/such"), "/no/such")
    server.execute("SET GLOBAL require_secure_transport = ON")
    mixed = replace(verifying(server, stranger), tls_always=False)
    await assert_up_but_refused(server, mixed, "certificate verify failed")
    tls_context(login.tls).minimum_version = ssl.TLSVersion.TLSv1_3
    await assert_up_but_refused(server, login, "TLS")


@long
async def test_an_expired_certificate_shows_that_the_server_is_up(start_server, authority):
    authority.days = -0.01
    server = start_server(tls_options(authority))
    await assert_up_but_refused(server, verifying(server, authority), "certificate has expired")


@long
@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
async def test_a_server_that_refuses_our_certificate_is_up(start_server, authority, stranger, version):
    server = start_server(tls_options(authority) | {"tls-version": version})
    ours = tls_options(stranger)
    login = verifying(server, authority, certificate=ours["ssl-cert"], private_key=ours["ssl-key"])
    for _ in range(10):  # with TLS 1.3, the server's alert and its reset race with our next packet
        await assert_up_but_refused(server, login, "TLS")


@long
@pytest.mark.parametrize(
    ("methods", "cause"),
    [
        ("ed25519 USING PASSWORD('other') OR mysql_native_password USING PASSWORD('x')", "authentication"),
        ("parsec USING PASSWORD('x')", "parsec.*use one of"),
    ],
    ids=["several plugins", "parsec"],
)
async def test_an_unsupported_authentication_method_shows_that_the_server_is_up(methods, cause):
    binary = find_mariadbd("11.8")
    with contextlib.ExitStack() as cleanups:
        cleanups.callback((stage := Stage(binary)).clear)
        server = stage.server()
        plugin = methods.split()[0]
        server.execute(f"INSTALL SONAME 'auth_{plugin}'", f"CREATE USER odd@'%' IDENTIFIED VIA {methods}")
        await assert_up_but_refused(server, Login("odd", "x"), cause)


@long
def test_a_master_whose_certificate_is_refused_is_unreachable_and_not_replaced(
    server_binary, authority, stranger
):
    with self_healing_cluster(server_binary, 1, options=tls_options(authority)) as cluster:
        master, replica = cluster.servers
        change, option = ("MASTER", "MASTER") if cluster.is_mariadb else ("REPLICATION SOURCE", "SOURCE")
        verify = f"{option}_SSL = 1, {option}_SSL_CA = '{authority.file}'"
        verify += f", {option}_SSL_VERIFY_SERVER_CERT = 1"
        execute(replica, "STOP REPLICA", f"CHANGE {change} TO {verify}", "START REPLICA")
        cluster.until(lambda: cluster.source_of(replica))
        tls = {"MySQLTopologyUseMutualTLS": True, "MySQLTopologySSLCAFile": str(authority.file)}
        cluster.start_node(**UNMANAGED, **tls).await_record(*cluster.servers)

        run_command(cluster, "disable-global-recoveries")  # during the restart, it really is down
        master.options |= tls_options(stranger)
        master.restart()
        master.execute("SET GLOBAL read_only = 0")
        rows = commit(master)
        finding = wait_for_finding(cluster, master, "certificate verify failed")
        run_command(cluster, "enable-global-recoveries")
        assert "'UnreachableMaster'" in finding and "force-master-failover" not in finding

        for force in ((), ("--accept-loss",)):
            forced = cluster.client("force-master-failover", "-i", master.key, *force)
            assert forced.returncode and "certificate verify failed" in forced.stderr
            assert is_writable(master) and not is_writable(replica)

        master.kill()
        assert not rows & rows_of(replica)
        cluster.client("force-master-failover", "-i", master.key, "--accept-loss")
        assert cluster.master() is replica
