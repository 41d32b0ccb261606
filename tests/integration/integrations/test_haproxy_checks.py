"""The health checks in deploy/haproxy work with the clients and servers that users run."""

from __future__ import annotations

import contextlib
import csv
import io
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.host.ports import LOOPBACK, free_port
from services.sandbox.binaries import Mysqld, cache_directory
from services.sandbox.processes import spawn
from tests.support.backends.galera import PROVIDER
from tests.support.backends.haproxy import CONFIGURATION, why_no_haproxy
from tests.support.folders import short_directory
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until

_CLIENTS = {
    "mysql": cache_directory() / "mysql" / "mysql",
    "mariadb 10.5": cache_directory() / "mariadb-10.5" / "bin" / "mariadb",
    "mariadb 11.8": cache_directory() / "mariadb-11.8" / "bin" / "mariadb",
}
_LISTENER = """
global
    stats socket {folder}/stats

defaults plain
    mode tcp
    timeout connect 1s
    timeout client 9s
    timeout server 9s

listen checked from {defaults}
    bind {bind}
    {option}
    server db {server} check inter 200ms fall 1 rise 1
"""


@pytest.fixture(scope="module")
def galera(mariadbd: Mysqld) -> Iterator[StandaloneServer]:
    """Start a single-node Galera cluster without TLS."""
    if not PROVIDER.exists():
        pytest.skip("there is no Galera (Debian: galera-4)")
    stage = Stage(mariadbd)
    try:
        server = stage.server(
            {
                "wsrep-on": "ON",
                "wsrep-provider": str(PROVIDER),
                "wsrep-cluster-address": "gcomm://",
                "wsrep-provider-options": f"gmcast.listen_addr=tcp://{LOOPBACK}:{free_port()}",
                "binlog-format": "ROW",
                "innodb-autoinc-lock-mode": "2",
            }
        )
        wait_until(lambda: server.status("wsrep_ready") == "ON", 20, server.log_tail)
        yield server
    finally:
        stage.clear()


@pytest.mark.parametrize("client", _CLIENTS)
def test_check_writer_works_with_each_client(galera: StandaloneServer, tmp_path: Path, client: str) -> None:
    """MariaDB's client requires TLS since 11.4, unless the account's option file has a TLS option."""
    if not _CLIENTS[client].exists():
        pytest.skip(f"there is no client {client}")
    script = shutil.copy(CONFIGURATION / "check-writer", tmp_path)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "mysql").symlink_to(_CLIENTS[client])
    account = tmp_path / "check-writer.cnf"
    account.write_text(f"[client]\nuser = {galera.user}\npassword = {galera.password}\n")
    if client == "mysql":  # it loads MariaDB's default auth plugin from a separate file
        plugins = cache_directory() / "mysql" / "root" / "usr" / "lib" / "mysql" / "plugin"
        account.write_text(f"{account.read_text()}plugin-dir = {plugins}\n")

    def status() -> int:
        arguments = [script, "-", "-", galera.host, str(galera.port)]
        path = {"PATH": f"{tmp_path / 'bin'}:/usr/bin:/bin"}
        return subprocess.run(arguments, env=path, check=False, timeout=30).returncode

    assert status() == 0
    if client == "mariadb 11.8":
        account.write_text(f"{account.read_text()}ssl-verify-server-cert\n")
        assert status() == 1
    galera.execute("SET GLOBAL wsrep_desync = ON")  # neither synced nor a writer
    try:
        assert status() == 1
    finally:
        galera.execute("SET GLOBAL wsrep_desync = OFF")
        wait_until(lambda: galera.status("wsrep_local_state") == "4", 20)


@pytest.mark.parametrize(
    ("defaults", "option", "status", "found"),
    [("mysql-check", "", "UP", "L7OK"), ("plain", "option mysql-check user haproxy", "DOWN", "L7")],
)
def test_only_the_documented_check_works_with_caching_sha2_password(
    stage: Stage, defaults: str, option: str, status: str, found: str
) -> None:
    """HAProxy's built-in check reports the server as down, because it supports only the old auth plugin."""
    if why_no_haproxy():
        pytest.skip(why_no_haproxy())
    server = stage.server()
    server.execute("CREATE USER haproxy@'%' IDENTIFIED WITH caching_sha2_password BY ''")
    folder = short_directory()
    proxy = _start_haproxy(folder, server, defaults, option)
    try:
        row = wait_until(lambda: _check_result(folder), 15, (folder / "log").read_text)
        assert row["status"] == status, row
        assert row["check_status"].startswith(found), row
        assert server.status("Aborted_connects") == "0" or status == "DOWN"
    finally:
        proxy.kill()
        proxy.wait(10)
        shutil.rmtree(folder)


def _start_haproxy(
    folder: Path, server: StandaloneServer, defaults: str, option: str
) -> subprocess.Popen[bytes]:
    file = folder / "haproxy.cfg"
    file.write_text(
        _LISTENER.format(
            folder=folder,
            defaults=defaults,
            bind=f"{LOOPBACK}:{free_port()}",
            option=option,
            server=server.key,
        )
    )
    program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin")
    assert program is not None
    command = [program, "-db", "-f", str(CONFIGURATION / "mysql-check.cfg"), "-f", str(file)]
    return spawn(command, log=folder / "log", directory=folder, die_with_parent=True)


def _check_result(folder: Path) -> dict[str, str] | None:
    """Return the server's row of HAProxy's statistics, or None until it has been checked."""
    with socket.socket(socket.AF_UNIX) as stats, contextlib.suppress(OSError):
        stats.settimeout(20)
        stats.connect(str(folder / "stats"))
        stats.sendall(b"show stat\n")
        text = stats.makefile().read().removeprefix("# ")
        row = next(row for row in csv.DictReader(io.StringIO(text)) if row["svname"] == "db")
        return row if row["check_status"].startswith("L") else None
    return None
