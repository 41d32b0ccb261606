"""A node among callers that misbehave, with every secret set: nothing changes, hangs or is given away."""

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
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import ORCHESTRAY, Node, Watched, orchestray, watching

pytestmark = pytest.mark.timeout(240)

CHANGE = "/api/disable-global-recoveries"
SECRETS = {name: secrets.token_hex(12) for name, key in KEYS.items() if key.is_secret}
del SECRETS["MySQLTopologyPassword"]
BASIC = base64.b64encode(f"dba:{SECRETS['HTTPAuthPassword']}".encode()).decode()
LOGIN = {"Authorization": f"Basic {BASIC}"}


@pytest.fixture(scope="module")
def exposed(mariadbd: Mysqld) -> Iterator[Watched]:
    """Nothing that it should tell is reached: errors are where secrets slip out."""
    nowhere = f"127.0.0.1:{free_port()}"
    settings = {
        **{name: f"http://{nowhere}/{one}" if name.endswith("URL") else one for name, one in SECRETS.items()},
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
    with watching(mariadbd, TopologySpec(replicas=2), **settings) as watched:
        yield watched


def _get(
    node: Node, path: str, headers: dict[str, str] = LOGIN, *, method: str = "GET", at: str = "127.0.0.1"
) -> str:
    """Head and body of the reply."""
    with closing(http.client.HTTPConnection("127.0.0.1", node.port, 30, (at, 0))) as connection:
        connection.request(method, path, headers=headers)
        reply = connection.getresponse()
        return f"{reply.status}\n{reply.headers}{reply.read().decode(errors='replace')}"


@contextmanager
def _method(node: Node, method: str, **keys: object) -> Iterator[None]:
    def reload(name: str, status: str) -> None:
        node.configure(AuthenticationMethod=name, **keys)
        node.signal(signal.SIGHUP)
        wait_until(lambda: _get(node, "/api/clusters", {}).startswith(status), 30, lambda: node.said)

    reload(method, "200")
    try:
        yield
    finally:
        reload("basic", "401")


def test_another_site_changes_nothing_with_the_browsers_password(exposed: Watched) -> None:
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


def test_a_header_counts_from_the_proxy_alone(exposed: Watched) -> None:
    node, path = exposed.node, "/api/enable-global-recoveries"
    with _method(node, "proxy", AuthProxies=["127.0.0.2"]):
        assert "Unauthorized" in _get(node, path, {"X-Forwarded-User": "eve", "X-Forwarded-For": "127.0.0.2"})
        headers = {"X-Forwarded-User": "ann", "X-Forwarded-For": "192.0.2.7"}
        assert _get(node, path, headers, at="127.0.0.2").startswith("200")
    assert f"GET {path}, by ann from 192.0.2.7" in str(node.api("audit"))


def test_a_token_from_the_command_line_logs_in(exposed: Watched) -> None:
    node, path = exposed.node, "/api/enable-global-recoveries"
    with _method(node, "token"):
        assert "Unauthorized" in _get(node, path)
        public = orchestray("access-token", "--config", str(node.config), "--owner", "bob").stdout.strip()
        (cookie,) = re.findall(
            "access-token=[^;]+", _get(node, f"/web/access-token?publicToken={public}", {})
        )
        assert _get(node, path, {"Cookie": cookie}).startswith("200")
        for words, printed in (
            ("access-token -owner bob", b"bob".hex()),
            ("enable-global-recoveries", "enabled"),
        ):
            line = [
                str(Path(ORCHESTRAY).with_name("orchestrator")),
                "-config",
                str(node.config),
                "-c",
                *words.split(),
            ]
            assert subprocess.check_output(line, text=True, timeout=60).startswith(printed)
    assert f"GET {path}, by bob from 127.0.0.1" in str(node.api("audit"))


def _rest(connection: socket.socket) -> bytes:
    """Until the node closes it. Raises TimeoutError if it does not."""
    found = b""
    with suppress(ConnectionError):
        while part := connection.recv(65536):
            found += part
    return found


def test_oversized_and_malformed_requests(exposed: Watched) -> None:
    head = f" HTTP/1.1\r\nHost: x\r\nAuthorization: Basic {BASIC}\r\nX-Orchestray: 1\r\nConnection: close\r\n"
    much = "a" * 3_000_000
    for request in (
        f"GET {CHANGE}?reason={much}{head}\r\n",
        f"GET {CHANGE}{head}Cookie: {much}\r\n\r\n",
        f"POST /api/import{head}Content-Length: {len(much)}\r\n\r\n{much}",
        f"POST {CHANGE}{head}Content-Length: -1\r\n\r\n",
        f"POST {CHANGE}{head}Transfer-Encoding: gzip\r\n\r\n",
        f"GET {CHANGE}%00{head}\r\n",
        f"GET {CHANGE} x{head}\r\n",
        "\x16\x03\x01\x02\x00\x01\r\n\r\n",
    ):
        with socket.create_connection(("127.0.0.1", exposed.node.port), 20) as connection:
            with suppress(ConnectionError):
                connection.sendall(request.encode())
            assert not _rest(connection).startswith(b"HTTP/1.1 2"), request[:80]
    assert exposed.node.api("check-global-recoveries") == "enabled"


@pytest.mark.long
@pytest.mark.alone
def test_thousands_of_slow_connections(exposed: Watched) -> None:
    """More than a gateway keeps, each with a request that never ends."""
    node, gateway = exposed.node, exposed.node.actor("gateway")
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 4096)), hard))
    post = f"POST /api/import HTTP/1.1\r\nHost: x\r\nAuthorization: Basic {BASIC}\r\nX-Orchestray: 1\r\n"
    beginnings = ("GET /", f"GET {CHANGE} HTTP/1.1\r\nHost: ", f"{post}Content-Length: 99999\r\n\r\n")
    ages, files = [], []
    with ExitStack() as endings:
        slow = set()
        for number in range(2400):
            connection = endings.enter_context(socket.create_connection(("127.0.0.1", node.port), 20))
            connection.sendall(beginnings[number % 3].encode())
            slow.add(connection)
        deadline = time.monotonic() + 40
        while slow:
            assert time.monotonic() < deadline, f"{len(slow)} are still open"
            ages += [one["SecondsSinceLastSeen"]["Int64"] for one in node.api("all-instances", 5)]
            files.append(len(list(Path(f"/proc/{gateway.pid}/fd").iterdir())))
            for connection in tuple(slow):
                try:
                    connection.sendall(b"a")
                except ConnectionError:
                    slow.remove(connection)
            time.sleep(0.5)  # their pace
    assert 1000 < max(files) < 2200
    assert max(ages) <= 2, "polls are due each second"
    assert gateway.is_alive
    assert node.api("check-global-recoveries") == "enabled"


def _replies(node: Node, values: dict[str, str]) -> dict[str, str]:
    """Of all routes that read, of which the page is made too."""
    routes = node.api("openapi.json", 60)["paths"]
    reading = [path for path, one in routes.items() if "Requires write permission" not in json.dumps(one)]
    assert len(reading) < len(routes), "the routes that change something are left out"
    paths = [re.sub(r"{(\w+)}", lambda found: values.get(found[1], "0"), path) for path in reading]
    more = ("/metrics", "/web/index.html", "/debug/metrics", "/api/submit-masters-to-kv-stores")
    return {path: _get(node, path) for path in (*paths, *more)}


def test_no_secret_is_anywhere(exposed: Watched) -> None:
    """After a takeover, a failover, a file that is refused, and a crash."""
    node, topology = exposed.node, exposed.topology
    old, new, other = topology.servers
    node.configure(ReplicationCredentialsQuery=topology.flavour.account_query)
    node.api("reload-configuration")
    places = {"takeover": str(node.api(f"graceful-master-takeover/orders/{new.host}/{new.port}"))}
    node.wait_settled(new, [old, other])
    new.kill()
    for said in ("promoted ", "Consul is unreachable", "ProxySQL .* is unreachable: ", "hook .*Slack"):
        node.wait_said(said, 30)
    node.config.write_text(node.config.read_text().replace('",\n "HTTPReadOnly', '\n "HTTPReadOnly'))
    places["refused reload"] = _get(node, "/api/reload-configuration")
    places["refused start"] = orchestray("serve", "--config", str(node.config)).stderr
    assert all(str(node.config) in places[f"refused {one}"] for one in ("reload", "start"))
    os.kill(node.actor("leader").pid, signal.SIGABRT)
    node.wait_said("term 2", 60)
    for recovery in node.api("audit-recovery"):
        values = {"host": old.host, "port": str(old.port), "hint": "orders", "uid": recovery["UID"]}
        places |= _replies(node, values)
    places["process list"] = "\n".join(node.marked.processes().values())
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
        (name, place) for name, one in sought.items() for place, text in places.items() if one in text
    ] == []
