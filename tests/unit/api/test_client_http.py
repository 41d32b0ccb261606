"""Tests the client's HTTP layer: endpoint selection, retries, timeouts and credentials."""

from __future__ import annotations

import base64
import json
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import pytest

from api.cli.client import http as client_http
from api.cli.client.main import run
from tests.support.hosts.promises import check_speed
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("clean_environment")


class ScriptedServer(ThreadingHTTPServer):
    """Sends prepared replies and records the requests."""

    daemon_threads = True

    def __init__(self, *replies: tuple[int, str]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.replies = list(replies)
        self.requests: list[tuple[str, dict[str, str]]] = []
        self.closing = threading.Event()
        self.url = f"http://127.0.0.1:{self.server_port}"
        self._thread = threading.Thread(target=self.serve_forever, daemon=True)

    def __enter__(self) -> ScriptedServer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.closing.set()
        self.shutdown()
        self._thread.join(10)
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: ScriptedServer

    def do_GET(self) -> None:
        self.server.requests.append((self.path, dict(self.headers)))
        replies = self.server.replies
        status, body = replies.pop(0) if len(replies) > 1 else replies[0]
        if status == 0:  # the connection breaks
            self.close_connection = True
            return
        if status == 1:  # no reply
            self.server.closing.wait(60)
            return
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(autouse=True)
def long_leader_check(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a busy machine from making a scripted server look unresponsive."""
    monkeypatch.setattr(client_http, "LEADER_CHECK_SECONDS", 20.0)


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Record the client's sleeps instead of performing them."""
    recorded: list[float] = []
    monkeypatch.setattr(client_http.time, "sleep", recorded.append)
    return recorded


OK = (200, '"OK"')
FOLLOWER = (404, '"Not leader"')
LEADER_CHECK_SECONDS = client_http.LEADER_CHECK_SECONDS


def test_a_single_endpoint_is_used_without_a_leader_check() -> None:
    with ScriptedServer((200, '["c"]')) as server:
        assert run(["-c", "api", "-P", "clusters", "-U", server.url]) == 0
    assert [path for path, _ in server.requests] == ["/api/clusters"]


def test_the_leader_is_chosen_among_several_endpoints(capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedServer(FOLLOWER) as follower, ScriptedServer(OK) as leader:
        endpoints = f"http://127.0.0.1:1 {follower.url} {leader.url}"
        assert run(["-c", "which-api", "-U", endpoints]) == 0
    assert capsys.readouterr().out == f"{leader.url}/api\n"
    assert [path for path, _ in follower.requests] == ["/api/leader-check"]


def test_a_follower_that_reaches_the_leader_is_the_second_choice(capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedServer(FOLLOWER, OK) as follower:
        assert run(["-c", "which-api", "-U", f"http://127.0.0.1:1 {follower.url}"]) == 0
    assert capsys.readouterr().out == f"{follower.url}/api\n"
    assert [path for path, _ in follower.requests] == ["/api/leader-check", "/api/routed-leader-check"]


def test_without_a_leader_reads_use_any_node_and_changes_fail(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for words, status in (("api -P clusters", 0), ("ack-all-recoveries -r x", 1)):
        with ScriptedServer((404, "x"), (404, "x"), OK, (200, '["c"]')) as survivor:
            assert run(["-c", *words.split(), "-U", f"http://127.0.0.1:1 {survivor.url}"]) == status
        message = "reading from" if status == 0 else "Cannot determine leader"
        assert message in capsys.readouterr().err


def test_a_warning_of_a_reply_goes_to_stderr(capsys: pytest.CaptureFixture[str]) -> None:
    reply = {
        "Code": "OK",
        "Message": "done; warning: vip does not resolve",
        "Details": {"Hostname": "a", "Port": 1},
    }
    with ScriptedServer((200, json.dumps(reply))) as server:
        words = ["register-hostname-unresolve", "-i", "a:1", "-H", "vip"]
        assert run(["-c", *words, "-U", server.url]) == 0
    assert tuple(capsys.readouterr()) == ("a:1\n", "warning: vip does not resolve\n")


def test_the_no_leader_error_hides_the_password(capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedServer(FOLLOWER) as first, ScriptedServer((503, "")) as second:
        secret = second.url.replace("http://", "http://me:secret@")
        assert run(["-c", "clusters", "-U", f"{first.url} {secret}"]) == 1
    error = capsys.readouterr().err
    assert "Cannot determine leader from " in error
    assert "secret" not in error


def test_an_unresponsive_endpoint_is_skipped_within_two_seconds(capsys: pytest.CaptureFixture[str]) -> None:
    real_timeout = mock.patch.object(client_http, "LEADER_CHECK_SECONDS", LEADER_CHECK_SECONDS)
    with real_timeout, ScriptedServer((1, "")) as silent, ScriptedServer(OK) as leader:
        began = time.monotonic()
        assert run(["-c", "which-api", "-U", f"{silent.url} {leader.url}"]) == 0
        check_speed(time.monotonic() - began, 2)
    assert capsys.readouterr().out == f"{leader.url}/api\n"


def test_an_unreachable_endpoint_is_tried_eight_times(
    capsys: pytest.CaptureFixture[str], pauses: list[float]
) -> None:
    assert run(["-c", "clusters", "-U", "http://127.0.0.1:1"]) == 1
    assert pauses == [0.1, 0.2, 0.5, 1.0, 2.0, 2.5, 5.0, 0.0]
    assert "Cannot access orchestrator at http://127.0.0.1:1/api.  " in capsys.readouterr().err


def test_a_reply_that_is_not_json_is_requested_again(
    pauses: list[float], capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedServer((404, "404 page not found\n"), (0, ""), (200, "<html>"), (200, "[]")) as server:
        assert run(["-c", "all-instances", "-U", server.url]) == 0
    assert len(server.requests) == 4
    assert pauses == [0.1, 0.2, 0.5]
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize("answer", [(0, ""), (502, "bad gateway"), (504, "")])
def test_a_change_that_may_have_been_executed_is_not_retried(
    pauses: list[float], capsys: pytest.CaptureFixture[str], answer: tuple[int, str]
) -> None:
    with ScriptedServer(answer) as server:
        assert run(["-c", "recover", "-i", "db1", "-U", server.url]) == 1
    assert len(server.requests) == 1
    assert "may have been executed" in capsys.readouterr().err


def test_the_api_command_retries_only_known_reads(pauses: list[float]) -> None:
    for path, times in (("/clusters", 2), ("search?s=x", 2), ("stop-replica/a/1", 1), ("recover/a/1", 1)):
        with ScriptedServer((0, ""), (200, "[]")) as server:
            run(["-c", "api", "-P", path, "-U", server.url])
        assert len(server.requests) == times, path


def test_a_change_that_was_never_sent_is_retried(pauses: list[float]) -> None:
    assert run(["-c", "forget", "-i", "db1", "-U", "http://127.0.0.1:1"]) == 1
    assert len(pauses) == 8


def test_retries_stop_at_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_http, "READ_SECONDS", 0.3)
    monkeypatch.setattr(client_http, "LAST_TRY_STARTS_SECONDS", 0.5)
    with ScriptedServer((1, "")) as server:
        began = time.monotonic()
        assert run(["-c", "clusters", "-U", server.url]) == 1
        check_speed(time.monotonic() - began, 2)
        wait_until(lambda: server.requests)
    assert len(server.requests) <= 2


def test_a_reply_that_trickles_in_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each byte arrives within the socket timeout, but the whole reply takes too long."""
    monkeypatch.setattr(client_http, "READ_SECONDS", 0.5)
    monkeypatch.setattr(client_http, "LAST_TRY_STARTS_SECONDS", 0.0)
    listener = socket.create_server(("127.0.0.1", 0))
    ended = threading.Event()

    def drip() -> None:
        connection, _ = listener.accept()
        with connection:
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
            try:
                while not ended.wait(0.05):
                    connection.sendall(b" ")
            except OSError:
                pass

    thread = threading.Thread(target=drip, daemon=True)
    thread.start()
    began = time.monotonic()
    assert run(["-c", "clusters", "-U", f"http://127.0.0.1:{listener.getsockname()[1]}"]) == 1
    assert time.monotonic() - began < 25, "the whole reply takes 50 s"
    ended.set()
    thread.join(5)
    listener.close()


def test_a_401_is_not_retried_and_the_error_hides_the_password(
    pauses: list[float], capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedServer((401, "Not Authorized")) as server:
        url = server.url.replace("http://", "http://me:hunter2@")
        assert run(["-c", "clusters", "-U", url]) == 1
        assert run(["-c", "clusters", "-U", f"{url} {url}"]) == 1
    error = capsys.readouterr().err
    assert error.count("401 Unauthorized") == 2
    assert "hunter2" not in error
    assert pauses == []


def test_credentials_and_header_are_sent() -> None:
    with ScriptedServer((200, "[]")) as server:
        run(["-c", "clusters", "-U", server.url, "-b", "me:p w", "-e", "X-Forwarded-User: me"])
        run(["-c", "clusters", "-U", server.url.replace("//", "//you:p%20w@")])
    sent = [headers for _, headers in server.requests]
    assert sent[0]["Authorization"] == "Basic " + base64.b64encode(b"me:p w").decode()
    assert sent[0]["X-Forwarded-User"] == "me"
    assert sent[1]["Authorization"] == "Basic " + base64.b64encode(b"you:p w").decode()


def test_argument_values_are_percent_encoded() -> None:
    with ScriptedServer((200, "[]")) as server:
        run(["-c", "search", "-i", "a b&c/d", "-U", server.url])
        run(["-c", "which-cluster", "-a", "a/b", "-U", server.url])
        run(["-c", "which-replicas", "-i", "[2001:db8::1]:3307", "-U", server.url])
    assert [path for path, _ in server.requests] == [
        "/api/search?s=a%20b%26c%2Fd",
        "/api/cluster-info/a%2Fb",
        "/api/instance-replicas/2001:db8::1/3307",
    ]
