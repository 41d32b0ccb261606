"""Every HTTPS client accepts a CA without a key usage extension, as ``openssl req -x509`` makes it."""

import os
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.support.hosts.certificates import Authority
from tests.support.paths import ROOT

_CALL = """
import asyncio, sys, aiohttp
from services.config import Settings
from services.host.http_connector import http_connector
from services.integrations.publish.key_values import StoreTls
from services.leadership.forwarding.tls import peer_tls_context

async def get(url, tls):
    async with aiohttp.ClientSession(connector=http_connector("test")) as session:
        print((await session.get(url, ssl=tls)).status)

url, ca = sys.argv[1:]
asyncio.run(get(url, {}))
"""
_CLIENTS = {
    "system": _CALL.format("True"),
    "key-value store": _CALL.format("StoreTls(ca=ca).context()"),
    "other node": _CALL.format("peer_tls_context(Settings(UseSSL=True, SSLCAFile=ca))"),
    "command": "import sys; from api.cli.client.http import _fetch; "
    "print(_fetch(sys.argv[1], {}, None, 10)[0])",
}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()


@pytest.fixture
def site(tmp_path):
    Authority(tmp_path / "site").files("127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "site/127.0.0.1.crt", tmp_path / "site/127.0.0.1.key")
    with HTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"https://127.0.0.1:{server.server_port}/", tmp_path / "site/authority.pem"
        server.shutdown()


def call(client, url, ca):
    command = [sys.executable, "-c", _CLIENTS[client], url, ca]
    environment = {**os.environ, "SSL_CERT_FILE": str(ca)}
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=60, check=False
    )


@pytest.mark.slow
@pytest.mark.parametrize("client", _CLIENTS)
def test_a_client_accepts_the_sites_own_ca_and_no_other(client, site, tmp_path):
    url, ca = site
    accepted = call(client, url, ca)
    assert accepted.stdout == "204\n", accepted.stderr
    refused = call(client, url, Authority(tmp_path / "other").file)
    assert refused.returncode and "certificate verify failed" in refused.stderr
