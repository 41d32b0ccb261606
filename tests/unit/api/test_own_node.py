"""``serve`` reads events directly from its own node."""

from __future__ import annotations

import json
import queue
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from api.cli.own_node import ask_own_node
from services.config.loading import from_mapping

_EVENT = {"Seq": 7, "At": "2026-11-22T20:46:24Z", "Kind": "leader", "Message": "leads with term 1"}


def start_server(requests: queue.Queue[tuple[str, str]], reply: object) -> HTTPServer:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.put((self.path, self.headers.get("Authorization", "")))
            body = json.dumps(reply).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *arguments: object) -> None: ...

    server = HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
    return server


def test_proxy_environment_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    node_requests: queue.Queue[tuple[str, str]] = queue.Queue()
    proxy_requests: queue.Queue[tuple[str, str]] = queue.Queue()
    node, proxy = start_server(node_requests, [_EVENT]), start_server(proxy_requests, [])
    for name in ("http_proxy", "all_proxy"):
        monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.server_port}")
    monkeypatch.delenv("no_proxy", raising=False)
    settings = from_mapping(
        {
            "AuthenticationMethod": "basic",
            "HTTPAuthUser": "u",
            "HTTPAuthPassword": "p",
            "ListenAddress": f"127.0.0.1:{node.server_port}",
        },
        "x",
    ).settings
    try:
        events = ask_own_node(settings, "api/events?since=0", 20)
    finally:
        for server in (node, proxy):
            server.shutdown()
            server.server_close()
    assert events == [_EVENT]
    assert node_requests.get(timeout=20) == ("/api/events?since=0", "Basic dTpw")
    assert proxy_requests.empty()
