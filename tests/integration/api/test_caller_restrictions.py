"""Which callers may read and make changes without a login.

The node and its callers run in network namespaces, so that each caller has a real source address.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import pytest

from tests.support.folders import short_directory
from tests.support.hosts.namespaces import Namespace, namespace_pair, why_no_namespaces
from tests.support.nodes.node import Node, http_get
from tests.support.waiting import wait_until

CHANGES = [
    "discover/127.0.0.1/1", "async-discover/127.0.0.1/1", "refresh/127.0.0.1/1", "forget/127.0.0.1/1",
    "forget-cluster/nobody", "recover/127.0.0.1/1", "recover/127.0.0.1/1/127.0.0.1/2",
    "recover-lite/127.0.0.1/1",
    "recover-lite/127.0.0.1/1/127.0.0.1/2", "register-candidate/127.0.0.1/1/prefer",
    "ack-recovery/1?comment=x",
    "ack-recovery/uid/1?comment=x", "ack-recovery/cluster/nobody?comment=x",
    "ack-recovery/cluster/alias/nobody?comment=x", "ack-recovery/instance/127.0.0.1/1?comment=x",
    "ack-all-recoveries?comment=x", "disable-global-recoveries", "enable-global-recoveries",
    "reload-configuration",
]  # fmt: skip
READS = {
    "clusters": [], "clusters-info": [], "all-instances": [], "masters": [], "audit-recovery": [],
    "audit-failure-detection": [], "blocked-recoveries": [], "lb-check": "OK", "leader-check": "OK",
}  # fmt: skip


@dataclass(frozen=True)
class NamespacedNode:
    node: Node
    node_namespace: Namespace
    remote_namespace: Namespace

    def get_from(self, path: str, *, of: str, at: Namespace, **headers: str) -> tuple[int, Any]:
        """Send a request from the namespace ``at`` to the node's address ``of``."""
        with at.inside():
            return http_get(f"http://{of}:{self.node.port}/api/{path}", 10, headers)


@pytest.fixture(scope="module")
def network() -> Iterator[NamespacedNode]:
    """Start a node without servers that listens on all addresses of its namespace."""
    reason = why_no_namespaces()
    if reason:
        pytest.skip(reason)
    with ExitStack() as cleanup:
        node_namespace, remote_namespace = cleanup.enter_context(namespace_pair())
        folder = short_directory()
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        node = Node(folder, command_prefix=node_namespace.command_prefix)
        node.configure(ListenAddress=f":{node.port}", AuthenticationMethod="none")
        cleanup.callback(node.destroy)
        node.start()
        found = NamespacedNode(node, node_namespace, remote_namespace)
        wait_until(
            lambda: found.get_from("leader-check", of="127.0.0.1", at=node_namespace) == (200, "OK"), 20
        )
        yield found


@pytest.fixture(params=["another host", "its own outer address"])
def remote_caller(network: NamespacedNode, request: pytest.FixtureRequest) -> Callable[..., tuple[int, Any]]:
    """Return a caller that does not use loopback: on another host, or here through the external address."""
    at = network.remote_namespace if request.param == "another host" else network.node_namespace
    return lambda path, **headers: network.get_from(path, of=network.node_namespace.address, at=at, **headers)


@pytest.mark.parametrize("path", CHANGES)
def test_a_non_loopback_caller_cannot_make_changes(
    remote_caller: Callable[..., tuple[int, Any]], path: str
) -> None:
    """The request is refused before it is examined, and the error names the settings that would allow it."""
    status, reply = remote_caller(path)
    assert (status, reply["Code"], reply["Details"]) == (500, "ERROR", None)
    assert reply["Message"].startswith("Unauthorized: no authentication is configured; ")
    for word in ("AuthenticationMethod", "HTTPAuthUser", "HTTPAuthPassword", "127.0.0.1"):
        assert word in reply["Message"]
    assert remote_caller(path, Host="127.0.0.1") == (status, reply), "the Host header must not matter"
    assert remote_caller("check-global-recoveries")[1]["Details"] == "enabled"


def test_a_non_loopback_caller_may_read(remote_caller: Callable[..., tuple[int, Any]]) -> None:
    for path, value in READS.items():
        assert remote_caller(path) == (200, value)
    assert remote_caller("no-such-route") == (404, "404 page not found\n")


def test_a_loopback_caller_may_make_changes_unless_it_is_a_proxy(network: NamespacedNode) -> None:
    for path, details in (("disable-global-recoveries", "disabled"), ("enable-global-recoveries", "enabled")):
        status, reply = network.get_from(path, of="127.0.0.1", at=network.node_namespace)
        assert (status, reply["Code"], reply["Details"]) == (200, "OK", details)
    proxied = {"X-Forwarded-For": network.remote_namespace.address}
    status, reply = network.get_from(
        "disable-global-recoveries", of="127.0.0.1", at=network.node_namespace, **proxied
    )
    assert status == 500, "a proxy on this host is not the caller"
    assert reply["Message"].startswith("Unauthorized")


@pytest.fixture
def authenticated(network: NamespacedNode) -> Iterator[None]:
    network.node.configure(AuthenticationMethod="basic", HTTPAuthUser="dba", HTTPAuthPassword="s3cret")
    assert network.get_from("reload-configuration", of="127.0.0.1", at=network.node_namespace)[0] == 200
    yield
    network.node.configure(AuthenticationMethod="none", HTTPAuthUser=None, HTTPAuthPassword=None)
    network.node.signal(signal.SIGHUP)
    wait_until(lambda: network.get_from("clusters", of="127.0.0.1", at=network.node_namespace)[0] == 200, 40)


@pytest.mark.usefixtures("authenticated")
def test_basic_authentication_lets_a_remote_caller_make_changes(network: NamespacedNode) -> None:
    """A caller without the password can then not even read."""
    credentials = {"Authorization": "Basic ZGJhOnMzY3JldA=="}
    where = {"of": network.node_namespace.address, "at": network.remote_namespace}
    assert network.get_from("clusters", **where) == (401, "Not Authorized")  # type: ignore[arg-type]
    status, reply = network.get_from("disable-global-recoveries", **where, **credentials)  # type: ignore[arg-type]
    assert (status, reply["Details"]) == (200, "disabled")


@pytest.fixture
def closed(network: NamespacedNode) -> Iterator[None]:
    def reload(method, status):
        network.node.configure(AuthenticationMethod=method)
        network.node.signal(signal.SIGHUP)
        where = {"of": network.node_namespace.address, "at": network.remote_namespace}
        wait_until(lambda: network.get_from("clusters", **where)[0] == status, 40)

    reload(None, 403)
    yield
    reload("none", 200)


@pytest.mark.usefixtures("closed")
def test_by_default_another_host_gets_only_the_checks(network: NamespacedNode) -> None:
    where = {"of": network.node_namespace.address, "at": network.remote_namespace}
    for path in ("all-instances", "audit", "resolve/127.0.0.1/1", "disable-global-recoveries"):
        status, reply = network.get_from(path, **where, Host="127.0.0.1")
        assert status == 403 and '"none"' in reply["Message"] and '"basic"' in reply["Message"]
    for path in ("health", "status", "lb-check", "leader-check", "routed-leader-check"):
        assert network.get_from(path, **where)[0] == 200


@pytest.mark.usefixtures("closed")
@pytest.mark.parametrize("is_loopback", [True, False])
def test_by_default_only_the_services_users_are_admitted_on_its_host(network, is_loopback) -> None:
    own = network.node_namespace
    url = f"http://{'127.0.0.1' if is_loopback else own.address}:{network.node.port}/api"

    def status(path, *words, user="root"):
        curl = ["curl", "--noproxy", "*", "-so", "/dev/null", "-w", "%{http_code}", *words, f"{url}/{path}"]
        as_user = ["setpriv", "--reuid", user, "--clear-groups"]
        return subprocess.check_output([*own.command_prefix, *as_user, *curl], text=True, timeout=20)

    for path in ("clusters", "enable-global-recoveries"):
        assert status(path) == "200"
        assert status(path, user="nobody") == "403"
        assert status(path, "-H", "Host: www.example.com") == "403"
    assert status("lb-check", user="nobody") == "200"
