"""``orchestray serve``: its output, and that no process or lock is left, however it ends."""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.integration.conftest import MakeNode
from tests.integration.deployment.leftovers import GONE_SECONDS, assert_nothing_left
from tests.support.folders import short_directory
from tests.support.hosts.promises import check_speed
from tests.support.nodes.node import Node
from tests.support.waiting import wait_until

RAY_DEATH_SECONDS = 5


def lease_of(node: Node) -> tuple[str, int]:
    with closing(sqlite3.connect(node.database)) as connection:
        return connection.execute("SELECT node_id, term FROM lease").fetchone()


def work_folder_of(node: Node) -> Path:
    titles = node.tracker.processes().values()
    folders = (lock.parent for lock in Path("/tmp").glob("orchestray-*/run.lock"))
    (own,) = (folder for folder in folders if any(f"{folder}/" in title for title in titles))
    return own


class TestShutdown:
    """Each test stops its own node, which monitors no servers."""

    @pytest.mark.long
    def test_ctrl_c_to_the_process_group_shuts_down_cleanly(self, make_node: MakeNode) -> None:
        """A terminal sends SIGINT to every process in the foreground group."""
        node = make_node().start()
        wait_until(lambda: node.leads, 10)
        os.killpg(os.getpgid(node.pid), signal.SIGINT)
        assert node.wait_exit(GONE_SECONDS) == 0, node.log_text
        assert_nothing_left(node)
        assert "Traceback" not in node.log_text
        assert lease_of(node) == ("", 1)

    @pytest.mark.long
    def test_sigterm_during_startup_shuts_down_cleanly(self, make_node: MakeNode) -> None:
        node = make_node().launch()
        wait_until(lambda: any("gcs_server" in title for title in node.tracker.processes().values()), 30)
        node.signal(signal.SIGTERM)
        assert node.wait_exit(GONE_SECONDS) == 0, node.log_text
        assert_nothing_left(node)
        assert "Traceback" not in node.log_text

    @pytest.mark.long
    @pytest.mark.parametrize(
        "victim",
        [
            "gcs_server",
            pytest.param("raylet", marks=pytest.mark.long),
            pytest.param("the parent", marks=pytest.mark.long),
        ],
    )
    def test_the_node_exits_with_an_error_when_ray_dies(self, make_node: MakeNode, victim: str) -> None:
        node = make_node().start()
        process = node.head_process() if victim == "the parent" else node.ray_process(victim)
        began = time.monotonic()
        assert process.signal(signal.SIGKILL)
        assert node.wait_exit(RAY_DEATH_SECONDS) == 1
        assert_nothing_left(node, RAY_DEATH_SECONDS)
        check_speed(time.monotonic() - began, RAY_DEATH_SECONDS)
        assert "orchestray: Ray exited unexpectedly" in node.log_text
        assert "was killed by SIGKILL" in node.log_text.splitlines()[-1]

    @pytest.mark.long
    def test_a_node_killed_with_sigkill_leaves_no_process_and_can_restart(self, make_node: MakeNode) -> None:
        """No cleanup code runs, but all processes exit. The next run removes the leftover folder."""
        node = make_node().start()
        wait_until(lambda: node.leads, 10)
        folder = work_folder_of(node)
        node.signal(signal.SIGKILL)
        node.wait_exit(5)
        # Restart immediately, while the old run's processes still hold the port and the node's locks.
        node.start()
        assert not folder.exists()
        wait_until(lambda: node.leads, 10)
        assert lease_of(node)[1] == 2
        assert len(node.actors("leader")) == 1
        node.signal(signal.SIGKILL)
        node.wait_exit(5)
        assert_nothing_left(node)


def failed_start_output(node: Node, seconds: float) -> str:
    """Start the node, wait until it exits with an error and no traceback, and return its output."""
    node.launch()
    assert node.wait_exit(seconds) == 1
    assert_nothing_left(node, 2)
    assert "Traceback" not in node.log_text
    return node.log_text


class TestStartupErrors:
    def test_invalid_settings_are_reported_with_a_fix(self, make_node: MakeNode) -> None:
        output = failed_start_output(make_node({"InstancePollSeconds": "5s", "DiscoverySeed": ["db:1"]}), 5)
        assert 'InstancePollSeconds: "5s" is a string; use a whole number' in output
        assert "DiscoverySeed: is not a known key; did you mean DiscoverySeeds?" in output

    def test_unknown_keys_are_errors_with_strict_config(self, make_node: MakeNode) -> None:
        assert "MyOwnKey" in failed_start_output(make_node({"MyOwnKey": 1}, "--strict-config"), 5)

    def test_a_missing_configuration_file_is_reported(self, make_node: MakeNode) -> None:
        node = make_node()
        node.config.unlink()
        assert str(node.config) in failed_start_output(node, 5)

    def test_an_unsupported_authentication_method_is_refused(self, make_node: MakeNode) -> None:
        """Falling back to another method would be worse."""
        output = failed_start_output(make_node({"AuthenticationMethod": "oauth"}), 5)
        assert re.search(r"orchestray: AuthenticationMethod: .*not support", output), output

    def test_incomplete_mysql_backend_settings_are_reported(self, make_node: MakeNode) -> None:
        assert "BackendDB: is" in failed_start_output(make_node({"BackendDB": "mysql"}), 5)
        output = failed_start_output(make_node({"BackendDB": "mysql", "MySQLOrchestratorHost": "db"}), 5)
        assert "MySQLOrchestratorDatabase: is empty" in output

    def test_a_port_in_use_is_reported(self, make_node: MakeNode) -> None:
        node = make_node()
        with socket.create_server(("127.0.0.1", node.port)):
            node.launch()
            assert node.wait_exit(10) == 1
        assert (
            f"ListenAddress: cannot listen on 127.0.0.1:{node.port}: Address already in use" in node.log_text
        )

    def test_a_store_directory_that_cannot_be_created_is_reported(self, make_node: MakeNode) -> None:
        node = make_node()
        file = node.folder / "file"
        file.write_text("")
        node.configure(SQLite3DataFile=str(file / "orchestray.db"))
        output = failed_start_output(node, 5)
        assert str(file) in output
        assert "SQLite3DataFile" in output

    @pytest.mark.parametrize(
        "kind",
        [pytest.param(k, marks=pytest.mark.long) for k in ("corrupt", "directory", "of another program")],
    )
    def test_an_unusable_store_file_is_reported(self, make_node: MakeNode, kind: str) -> None:
        node = make_node()
        if kind == "corrupt":
            node.database.write_bytes(b"SQLite format 3\0" + b"garbage" * 1000)
        elif kind == "directory":
            node.database.mkdir()
        else:
            with closing(sqlite3.connect(node.database)) as connection:
                connection.execute("CREATE TABLE invoices (id INTEGER)")
        output = failed_start_output(node, 30)
        assert f"{node.database} " in output
        assert {"corrupt": "damaged", "directory": "is a directory", "of another program": "invoices"}[
            kind
        ] in output


SECRETS = ("s3cret-of-mysql", "s3cret-of-http")


@pytest.fixture
def read_only_node() -> Iterator[Node]:
    """Yield a node whose seeds are unreachable and whose API refuses changes."""
    folder = short_directory()
    mysql, http = SECRETS
    node = Node(
        folder,
        {
            "MySQLTopologyUser": "orc",
            "MySQLTopologyPassword": mysql,
            "AuthenticationMethod": "basic",
            "HTTPAuthUser": "admin",
            "HTTPAuthPassword": "${ORC_HTTP}",
            "ReadOnly": True,
            "DiscoverySeeds": ["127.0.0.1:1", "no-such-host.invalid:3306"],
            "InstancePollSeconds": 1,
            "RecoverMasterClusterFilters": ["alpha"],
            "MyOwnKey": 1,
        },
        environment={"ORC_HTTP": http},
    )
    node.http_password = http
    try:
        yield node.start()
    finally:
        node.destroy()
        shutil.rmtree(folder, ignore_errors=True)


def _check_startup_output(read_only_node: Node) -> None:
    read_only_node.wait_for_log(r"check +127.0.0.1:1: connection refused")
    read_only_node.wait_for_log(
        r"check +no-such-host.invalid:3306: the name 'no-such-host.invalid' does not resolve"
    )
    lines = read_only_node.log_text.splitlines()
    assert lines[
        0
    ] == f"configuration: {read_only_node.config}: MyOwnKey: is not a known key and is ignored; " + (
        "remove it or correct its name"
    )
    assert lines[1] == f"starting on {read_only_node.url}, state in {read_only_node.folder}"
    assert lines[2] == f"serving {read_only_node.url}  (Ctrl-C stops everything)"
    assert len([line for line in lines if " analysis " not in line]) <= 8, lines  # findings follow after 3 s
    assert any("MyOwnKey" in warning for warning in read_only_node.api("health")["Warnings"])


def _check_no_password_is_leaked(read_only_node: Node) -> None:
    """Check command lines, output and logs, and that other users cannot read any file that has a password."""
    titles = read_only_node.tracker.processes().values()
    logs = [path for path in work_folder_of(read_only_node).rglob("*") if path.is_file()]
    assert len([path for path in logs if path.name.startswith("worker-")]) >= 10  # of the actors
    texts = {str(path): path.read_text(errors="replace") for path in logs}
    texts |= {"output": read_only_node.log_text, "command lines": "\n".join(titles)}
    for name, text in texts.items():
        assert not [secret for secret in SECRETS if secret in text], name
    holders = [path for path in read_only_node.folder.rglob("*") if path.is_file() and _contains_secret(path)]
    assert read_only_node.config in holders
    assert all(path.stat().st_mode & 0o077 == 0 for path in holders)


def _contains_secret(path: Path) -> bool:
    return any(secret in path.read_text(errors="replace") for secret in SECRETS)


def _check_a_second_node_on_the_same_state_is_refused(read_only_node: Node, make_node: MakeNode) -> None:
    """Check that the second node reports the conflict and exits without disturbing the first."""
    token = read_only_node.node_file("ray-token").read_text()
    second = make_node()
    second.configure(
        SQLite3DataFile=str(read_only_node.database), NodeDirectory=str(read_only_node.node_file("."))
    )
    output = failed_start_output(second, 10)
    assert f"is already running on {read_only_node.node_file('.')} (process {read_only_node.pid})" in output
    assert read_only_node.node_file("ray-token").read_text() == token
    wait_until(lambda: read_only_node.leads, 10)


def _check_reload_on_sighup(read_only_node: Node) -> None:
    """Check that a reload is all or nothing, logs its result, and works although the API requires a login."""

    def filters() -> list[str]:
        found = read_only_node.try_api("automated-recovery-filters", 5) or {}
        return found.get("RecoverMasterClusterFilters", [])

    assert filters() == ["alpha"]
    assert read_only_node.get("reload-configuration")[0] == 500  # ReadOnly
    read_only_node.configure(RecoverMasterClusterFilters=["beta"], ListenAddress="127.0.0.1:1")
    read_only_node.signal(signal.SIGHUP)
    late = r"ListenAddress, HTTPAuthPassword \(\$\{ORC_HTTP\} is read from the environment at start only"
    read_only_node.wait_for_log(f"configuration reloaded; restart required for: {late}", 30)
    assert filters() == ["beta"]
    read_only_node.wait_for_log(
        r"reload .*changed: RecoverMasterClusterFilters; restart required for: ListenAddress"
    )

    read_only_node.configure(RecoverMasterClusterFilters=["gamma"], InstancePollSeconds="often")
    read_only_node.signal(signal.SIGHUP)
    read_only_node.wait_for_log(
        r'not reloaded, nothing has changed: .*InstancePollSeconds: "often" is a string', 30
    )
    assert filters() == ["beta"]

    # Actors that restart now use the settings in force and the original port.
    for kind in ("gateway", "topology", "leader"):
        read_only_node.actor(kind).signal(signal.SIGKILL)
    wait_until(
        lambda: read_only_node.leads and read_only_node.try_api("health") and filters() == ["beta"], 30
    )

    read_only_node.configure(RecoverMasterClusterFilters=["gamma"], InstancePollSeconds=1)
    read_only_node.signal(signal.SIGHUP)
    wait_until(lambda: filters() == ["gamma"], 30, lambda: read_only_node.log_text)


def _check_shutdown_on_sigterm(read_only_node: Node) -> None:
    folder = work_folder_of(read_only_node)
    began = time.monotonic()
    read_only_node.signal(signal.SIGTERM)
    assert read_only_node.wait_exit(GONE_SECONDS) == 0, read_only_node.log_text
    assert_nothing_left(read_only_node)
    check_speed(time.monotonic() - began, GONE_SECONDS)
    assert not folder.exists()
    assert "stopping" in read_only_node.log_text.splitlines()
    assert "Traceback" not in read_only_node.log_text
    # The lease was released, so another node need not wait for it to expire.
    assert lease_of(read_only_node)[0] == ""


@pytest.mark.long
def test_a_node_starts_reloads_on_sighup_and_stops_on_sigterm(
    read_only_node: Node, make_node: MakeNode
) -> None:
    _check_startup_output(read_only_node)
    _check_no_password_is_leaked(read_only_node)
    _check_a_second_node_on_the_same_state_is_refused(read_only_node, make_node)
    _check_reload_on_sighup(read_only_node)
    _check_shutdown_on_sigterm(read_only_node)


def test_the_start_does_not_depend_on_the_ancestors_of_its_processes(make_node: MakeNode) -> None:
    """By default, Ray searches them for ``uv run``, and fails if one exits meanwhile.

    That race cannot be timed, so a parent that looks like ``uv run`` shows whether Ray searches.
    """
    node = make_node(command_prefix=("/bin/bash", "-c", 'exec -a uv bash run "$@"', "-"))
    (node.folder / "run").write_text('"$@" &\ntrap "kill $!; wait" TERM\nwait\n')
    node.start()
    assert Path(f"/proc/{node.pid}/cmdline").read_bytes().startswith(b"uv\0run\0")
    wait_until(lambda: node.leads, 10, lambda: node.log_text)
