"""Misbehaving clients cannot change anything, hang the node, or obtain any of its configured secrets."""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import resource
import secrets
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest

from services.config import KEYS
from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.topology import TopologySpec
from tests.support.hosts.promises import check_speed
from tests.support.nodes.node import ORCHESTRAY, Node, WatchedCluster, orchestray, run_watched_cluster
from tests.support.waiting import MARGIN, wait_until

pytestmark = [pytest.mark.long, pytest.mark.with_ray]

CHANGE = "/api/disable-global-recoveries"
SECRETS = {name: secrets.token_hex(12) for name, key in KEYS.items() if key.is_secret}
del SECRETS["MySQLTopologyPassword"]
BASIC = base64.b64encode(f"dba:{SECRETS['HTTPAuthPassword']}".encode()).decode()
LOGIN = {"Authorization": f"Basic {BASIC}"}


@pytest.fixture(scope="module")
def exposed(mariadbd: Mysqld) -> Iterator[WatchedCluster]:
    """Start a node whose integrations are all unreachable, because secrets tend to leak in error messages."""
    nowhere = f"127.0.0.1:{free_port()}"
    settings = {
        **{
            name: f"http://{nowhere}/{secret}" if name.endswith("URL") else secret
            for name, secret in SECRETS.items()
        },
        **dict.fromkeys(("ConsulAddress", "EtcdAddress", "ProxySQLAdminAddress"), nowhere),
        "PagerDutyURL": f"http://{nowhere}/",
        "WebhookRetrySeconds": 0,
        "EtcdUser": "orchestray",
        "ProxySQLWriterHostgroup": 10,
        "AuthenticationMethod": "basic",
        "HTTPAuthUser": "dba",
        "DetectClusterAliasQuery": "SELECT 'orders'",
        "PostFailoverProcesses": ["env; exit 1"],
    }
    with run_watched_cluster(mariadbd, TopologySpec(replicas=2), **settings) as watched:
        yield watched


def _get(
    node: Node, path: str, headers: dict[str, str] = LOGIN, *, method: str = "GET", at: str = "127.0.0.1"
) -> str:
    """Return the status, headers and body of the reply as one string."""
    with closing(http.client.HTTPConnection("127.0.0.1", node.port, 30, (at, 0))) as connection:
        connection.request(method, path, headers=headers)
        reply = connection.getresponse()
        return f"{reply.status}\n{reply.headers}{reply.read().decode(errors='replace')}"


@contextmanager
def _authentication_method(node: Node, method: str, **keys: object) -> Iterator[None]:
    def reload(name: str, status: str) -> None:
        node.configure(AuthenticationMethod=name, **keys)
        node.signal(signal.SIGHUP)
        wait_until(lambda: _get(node, "/api/clusters", {}).startswith(status), 30, lambda: node.log_text)

    reload(method, "403")
    try:
        yield
    finally:
        reload("basic", "401")


def test_cross_site_requests_with_the_browsers_credentials_are_refused(exposed: WatchedCluster) -> None:
    browser = {**LOGIN, "User-Agent": "Mozilla/5.0"}
    for sent in (
        {"Sec-Fetch-Site": "cross-site"},
        {"Origin": "null"},
        {"Referer": "http://other.example/"},
        {},
    ):
        for method in ("GET", "POST"):
            assert "another web site" in _get(exposed.node, CHANGE, {**browser, **sent}, method=method)
    assert "access-control" not in _get(exposed.node, CHANGE, browser, method="OPTIONS").lower()
    assert exposed.node.api("check-global-recoveries") == "enabled"


def test_the_user_header_is_trusted_only_from_a_configured_proxy(exposed: WatchedCluster) -> None:
    node, path = exposed.node, "/api/enable-global-recoveries"
    with _authentication_method(node, "proxy", AuthProxies=["127.0.0.2"]):
        assert "Unauthorized" in _get(node, path, {"X-Forwarded-User": "eve", "X-Forwarded-For": "127.0.0.2"})
        headers = {"X-Forwarded-User": "ann", "X-Forwarded-For": "192.0.2.7"}
        assert _get(node, path, headers, at="127.0.0.2").startswith("200")
    assert f"GET {path}, by ann from 192.0.2.7" in str(node.api("audit"))


def test_a_token_from_the_command_line_logs_in(exposed: WatchedCluster) -> None:
    node, path = exposed.node, "/api/enable-global-recoveries"
    with _authentication_method(node, "token"):
        assert "Unauthorized" in _get(node, path)
        public = orchestray("access-token", "--config", str(node.config), "--owner", "bob").stdout.strip()
        (cookie,) = re.findall(
            "access-token=[^;]+", _get(node, f"/web/access-token?publicToken={public}", {})
        )
        assert _get(node, path, {"Cookie": cookie}).startswith("200")
        for command, printed in (
            ("access-token -owner bob", b"bob".hex()),
            ("enable-global-recoveries", "enabled"),
        ):
            line = [
                str(Path(ORCHESTRAY).with_name("orchestrator")),
                "-config",
                str(node.config),
                "-c",
                *command.split(),
            ]
            assert subprocess.check_output(line, text=True, timeout=60).startswith(printed)
    assert f"GET {path}, by bob from 127.0.0.1" in str(node.api("audit"))


def _read_until_closed(connection: socket.socket) -> bytes:
    """Read until the node closes the connection. Raise TimeoutError if it does not."""
    found = b""
    with suppress(ConnectionError):
        while part := connection.recv(65536):
            found += part
    return found


def test_oversized_and_malformed_requests_are_rejected(exposed: WatchedCluster) -> None:
    head = f" HTTP/1.1\r\nHost: x\r\nAuthorization: Basic {BASIC}\r\nX-Orchestray: 1\r\nConnection: close\r\n"
    padding = "a" * 3_000_000
    for request in (
        f"GET {CHANGE}?reason={padding}{head}\r\n",
        f"GET {CHANGE}{head}Cookie: {padding}\r\n\r\n",
        f"POST /api/import{head}Content-Length: {len(padding)}\r\n\r\n{padding}",
        f"POST {CHANGE}{head}Content-Length: -1\r\n\r\n",
        f"POST {CHANGE}{head}Transfer-Encoding: gzip\r\n\r\n",
        f"GET {CHANGE}%00{head}\r\n",
        f"GET {CHANGE} x{head}\r\n",
        "\x16\x03\x01\x02\x00\x01\r\n\r\n",
    ):
        with socket.create_connection(("127.0.0.1", exposed.node.port), 20) as connection:
            with suppress(ConnectionError):
                connection.sendall(request.encode())
            assert not _read_until_closed(connection).startswith(b"HTTP/1.1 2"), request[:80]
    assert exposed.node.api("check-global-recoveries") == "enabled"


@pytest.mark.alone
def test_thousands_of_slow_connections_are_closed_and_do_not_delay_polling(exposed: WatchedCluster) -> None:
    """There are more connections than a gateway keeps open, each with a request that never ends."""
    node, gateway = exposed.node, exposed.node.actor("gateway")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 4096)), hard))
    post = f"POST /api/import HTTP/1.1\r\nHost: x\r\nAuthorization: Basic {BASIC}\r\nX-Orchestray: 1\r\n"
    beginnings = ("GET /", f"GET {CHANGE} HTTP/1.1\r\nHost: ", f"{post}Content-Length: 99999\r\n\r\n")
    ages, files = [], []
    with ExitStack() as cleanup:
        slow = set()
        for number in range(2400):
            connection = cleanup.enter_context(socket.create_connection(("127.0.0.1", node.port), 20))
            connection.sendall(beginnings[number % 3].encode())
            slow.add(connection)
        deadline = time.monotonic() + 40 * MARGIN
        while slow:
            assert time.monotonic() < deadline, f"{len(slow)} are still open"
            ages += [instance["SecondsSinceLastSeen"]["Int64"] for instance in node.api("all-instances")]
            files.append(len(list(Path(f"/proc/{gateway.pid}/fd").iterdir())))
            for connection in tuple(slow):
                try:
                    connection.sendall(b"a")
                except ConnectionError:
                    slow.remove(connection)
            time.sleep(0.5)  # the pace of the slow clients
    assert 1000 < max(files) < 2200
    check_speed(max(ages), 2, lambda: "polls are due each second")
    assert gateway.is_alive
    assert node.api("check-global-recoveries") == "enabled"


def _read_only_replies(node: Node, values: dict[str, str]) -> dict[str, str]:
    """Return the reply of every read-only route, including those that the web page uses."""
    routes = node.api("openapi.json", 60)["paths"]
    reading = [path for path, route in routes.items() if "Requires write permission" not in json.dumps(route)]
    assert len(reading) < len(routes), "the routes that change something are left out"
    paths = [re.sub(r"{(\w+)}", lambda found: values.get(found[1], "0"), path) for path in reading]
    more = ("/metrics", "/web/index.html", "/debug/metrics", "/api/submit-masters-to-kv-stores")
    return {path: _get(node, path) for path in (*paths, *more)}


def test_no_secret_appears_in_replies_logs_the_store_or_the_process_list(exposed: WatchedCluster) -> None:
    """The search follows a takeover, a failover, a rejected configuration file, and a crash."""
    node, topology = exposed.node, exposed.topology
    old, new, other = topology.servers
    node.configure(ReplicationCredentialsQuery=topology.flavour.account_query)
    node.api("reload-configuration")
    places = {"takeover": str(node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}"))}
    node.wait_settled(new, [old, other])
    new.kill()
    for pattern in ("promoted ", "Consul is unreachable", "ProxySQL .* is unreachable: ", "hook .*Slack"):
        node.wait_for_log(pattern, 30)
    node.config.write_text(node.config.read_text().replace('",\n "HTTPReadOnly', '\n "HTTPReadOnly'))
    places["refused reload"] = _get(node, "/api/reload-configuration")
    places["refused start"] = orchestray("serve", "--config", str(node.config)).stderr
    assert all(str(node.config) in places[f"refused {action}"] for action in ("reload", "start"))
    os.kill(node.actor("leader").pid, signal.SIGABRT)
    node.wait_for_log("term 2", 60)
    for recovery in node.api("audit-recovery"):
        values = {"host": old.host, "port": str(old.port), "hint": "orders", "uid": recovery["UID"]}
        places |= _read_only_replies(node, values)
    places["process list"] = "\n".join(node.tracker.processes().values())
    (logs,) = set(re.findall(r"--log_dir=(\S+)", places["process list"]))
    for file in (*Path(logs).rglob("*"), *node.folder.glob("orchestray.db*"), node.output):
        if file.is_file():
            places[str(file)] = file.read_text(errors="replace")
    assert len(places) > 100
    assert any("SIGABRT" in text or "Aborted" in text for text in places.values()), "the crash is among them"
    accounts = topology.accounts
    sought = {
        **SECRETS,
        "basic": BASIC,
        "topology": accounts.orchestray.password,
        "repl": accounts.replication.password,
    }
    assert [
        (name, place) for name, secret in sought.items() for place, text in places.items() if secret in text
    ] == []
