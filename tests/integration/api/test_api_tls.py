"""The API over TLS, with client certificates."""

from __future__ import annotations

import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest

from services.host.tls_files import client_context
from services.leadership.raft.config import TlsFiles
from tests.support.hosts.certificates import Authority
from tests.support.nodes.node import Node, orchestray
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def _https_status(node: Node, path: str, authority: Path, caller: TlsFiles | None = None) -> int:
    context = client_context(str(authority))
    if caller is not None:
        context.load_cert_chain(caller.certificate, caller.key)
    try:
        with urllib.request.urlopen(
            f"https://127.0.0.1:{node.port}/{path}", timeout=20, context=context
        ) as reply:
            return int(reply.status)
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_mutual_tls_accepts_only_trusted_certificates_with_a_valid_ou(
    tmp_path: Path, make_node: Callable[..., Node]
) -> None:
    authority = Authority(tmp_path / "ca")
    own = authority.files("127.0.0.1")
    node = make_node(
        {
            "UseSSL": True,
            "UseMutualTLS": True,
            "SSLCertFile": str(own.certificate),
            "SSLPrivateKeyFile": str(own.key),
            "SSLCAFile": str(authority.file),
            "SSLValidOUs": ["dba"],
        }
    )
    node.launch()
    node.wait_for_log("serving https://127.0.0.1", 60)
    wait_until(lambda: _https_status(node, "api/lb-check", authority.file) == 200, 20, lambda: node.log_text)
    assert _https_status(node, "api/clusters", authority.file) == 401
    assert _https_status(node, "api/clusters", authority.file, authority.files("dba1", "dba")) == 200
    assert _https_status(node, "api/clusters", authority.file, authority.files("app1", "app")) == 401
    untrusted = Authority(tmp_path / "other").files("dba1", "dba")
    # With TLS 1.3, the server can close the connection while the client is already sending its request.
    with pytest.raises(OSError, match=r"(?i)unknown ca|reset|eof|alert|remote end|broken pipe"):
        _https_status(node, "api/clusters", authority.file, untrusted)
    with pytest.raises(OSError, match=r"(?i)reset|remote end|disconnected|aborted|refused"):
        node.get("clusters")
    node.wait_for_log("leads with term", 20)  # the events come over TLS, too


@pytest.mark.parametrize("method", ["", "basic", "multi", "proxy", "token"])
def test_the_health_command_passes_every_kind_of_access_control(
    method: str, tmp_path: Path, make_node: Callable[..., Node]
) -> None:
    authority = Authority(tmp_path / "ca")
    own = authority.files("127.0.0.1")
    node = make_node(
        {
            "AuthenticationMethod": method,
            "HTTPAuthUser": "dba",
            "HTTPAuthPassword": "only for this test",
            "AuthUserHeader": "X-User",
            "URLPrefix": "orc/",
            "UseSSL": True,
            "UseMutualTLS": True,
            "StatusOUVerify": method != "basic",
            "SSLCertFile": str(own.certificate),
            "SSLPrivateKeyFile": str(own.key),
            "SSLCAFile": str(authority.file),
            "SSLValidOUs": ["dba"],
        }
    )
    command = ("health", "--config", str(node.config))
    assert orchestray(*command).returncode == 1
    node.launch()
    node.wait_for_log("leads with term", 60)
    wait_until(lambda: orchestray(*command, "--ready").stdout == "ready\n", 20, lambda: node.log_text)
    assert orchestray(*command).stdout == "alive\n"
    assert _https_status(node, "health/live", authority.file) == (200 if method == "basic" else 401)


def test_the_client_names_the_fix_for_an_unknown_ca_and_for_a_url_without_tls(
    tmp_path: Path, make_node: Callable[..., Node]
) -> None:
    authority = Authority(tmp_path / "ca")
    own = authority.files("127.0.0.1")
    node = make_node(
        {"UseSSL": True, "SSLCertFile": str(own.certificate), "SSLPrivateKeyFile": str(own.key)}
    ).start()
    command = ("-c", "clusters", "-U", f"https://127.0.0.1:{node.port}")
    assert "set SSL_CERT_FILE" in orchestray(*command).stderr
    assert orchestray(*command, environment={"SSL_CERT_FILE": str(authority.file)}).returncode == 0
    assert "use https://" in orchestray("-c", "clusters", "-U", node.url).stderr


def test_the_client_says_so_if_the_node_lacks_tls(make_node):
    node = make_node().start()
    done = orchestray("show", "-U", node.url.replace("http:", "https:"))
    assert "It answers without TLS" in done.stdout + done.stderr
