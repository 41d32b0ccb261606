"""Request the routes of a live node over HTTP, and compare the replies with orchestrator's."""

from __future__ import annotations

import http.client
import io
import json
import re
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

import jsonschema

from api.cli.client.main import run
from services.sandbox.server import MySQLServer
from tests.support.nodes.node import Node, WatchedCluster, orchestray
from tests.support.outside.orchestrator_routes import CHANGES, REFUSED, ROUTES, Route
from tests.support.outside.orchestrator_shapes import shape_mismatches
from tests.support.waiting import MARGIN, wait_until

REPLY_SECONDS = 30  # longer than the slowest change: discover, with 20 s
_NOT_LEADING = "this node is not the leader"
JSON = "application/json; charset=UTF-8"
TEXT = "text/plain; charset=utf-8"
NOT_FOUND = b"404 page not found\n"
UNUSED_ADDRESS = "127.0.0.1/1"  # no server listens there


class Reply:
    """A raw HTTP reply, which no client library has normalised."""

    def __init__(self, node: Node, target: str, method: str = "GET", **headers: str) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=REPLY_SECONDS * MARGIN)
        try:
            sent = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, target, headers=sent)
            answer = connection.getresponse()
            self.status, self.body = answer.status, answer.read()
            self.headers = {name.lower(): value for name, value in answer.getheaders()}
        finally:
            connection.close()

    @property
    def type(self) -> str:
        return self.headers.get("content-type", "")

    @property
    def json(self) -> Any:
        return json.loads(self.body)


def get(watched_cluster: WatchedCluster, path: str, **headers: str) -> Reply:
    """Request ``/api/<path>``, with ``host/port`` for ``{master}``, ``{one}``, ``{two}`` and ``{leaf}``."""
    target = f"/api/{fill_path(watched_cluster, path)}"
    return _retry_until_leader(
        lambda: Reply(watched_cluster.node, target, **headers),
        lambda reply: reply.body.decode(errors="replace"),
    )


def _retry_until_leader[T](ask: Callable[[], T], text_of: Callable[[T], str]) -> T:
    """Repeat a request while the node rejects it for not being the leader, in which case it did nothing.

    The node may have lost its lease on a busy machine, or have been told to step down.
    """
    found = [ask()]

    def is_answered() -> bool:
        if _NOT_LEADING in text_of(found[0]):
            found[0] = ask()
        return _NOT_LEADING not in text_of(found[0])

    wait_until(is_answered, 60, lambda: text_of(found[0]))
    return found[0]


def fill_path(watched_cluster: WatchedCluster, path: str) -> str:
    servers = dict(zip(("master", "one", "two", "leaf"), watched_cluster.topology.servers, strict=False))
    pairs = {name: f"{server.host}/{server.port}" for name, server in servers.items()}
    cluster = watched_cluster.node.api("clusters")[0] if "{cluster}" in path else ""
    return path.format(**pairs, cluster=cluster, nobody=UNUSED_ADDRESS)


def get_bare(watched_cluster: WatchedCluster, path: str, kind: str) -> Any:
    """Return a reply that has no envelope, after checking that its shape is ``kind``."""
    reply = get(watched_cluster, path)
    assert (reply.status, reply.type) == (200, JSON), (path, reply.body)
    assert shape_mismatches(reply.json, kind, path) == []
    return reply.json


def get_details(watched_cluster: WatchedCluster, path: str, kind: str, code: str = "OK") -> Any:
    """Return the ``Details`` of an envelope, after checking its code and that their shape is ``kind``."""
    reply = get(watched_cluster, path)
    assert (reply.status, reply.type) == (200 if code == "OK" else 500, JSON), (path, reply.body)
    assert list(reply.json) == ["Code", "Message", "Details"]
    assert reply.json["Code"] == code
    assert isinstance(reply.json["Message"], str) and reply.json["Message"]
    assert shape_mismatches(reply.json["Details"], kind, path) == []
    return reply.json["Details"]


def assert_refused(watched_cluster: WatchedCluster, path: str, text: str, kind: str = "null") -> None:
    """Assert that the reply is an error envelope whose message contains the text."""
    get_details(watched_cluster, path, kind, "ERROR")
    assert text in get(watched_cluster, path).json["Message"], get(watched_cluster, path).json["Message"]


def key(server: MySQLServer) -> dict[str, Any]:
    return {"Hostname": server.host, "Port": server.port}


def sorted_keys(servers: Any) -> list[str]:
    return [str(server_key) for server_key in sorted(server.key for server in servers)]


def run_client(watched_cluster: WatchedCluster, *words: str) -> tuple[int, list[str], str]:
    """Run ``orchestray -c`` against the node, and return its exit status, stdout lines and stderr."""
    done = _retry_until_leader(
        lambda: orchestray("-U", watched_cluster.node.url, "-c", *words), lambda done: done.stderr
    )
    return done.returncode, done.stdout.splitlines(), done.stderr


# Comparison with the node's own OpenAPI document


_DOCUMENTS: dict[str, Any] = {}


def openapi_document(watched_cluster: WatchedCluster) -> Any:
    """Return ``/api/openapi.json``, which is cached for each node."""
    url = watched_cluster.node.url
    if url not in _DOCUMENTS:
        _DOCUMENTS[url] = Reply(watched_cluster.node, "/api/openapi.json").json
    return _DOCUMENTS[url]


def openapi_mismatches(watched_cluster: WatchedCluster, target: str, reply: Reply) -> list[str]:
    """Return a line for each difference between a reply and the OpenAPI document."""
    found = openapi_document(watched_cluster)
    path = target.partition("?")[0].rstrip("/")
    fits = [route for route in found["paths"] if re.fullmatch(re.sub(r"{\w+}", "[^/#?]+", route), path)]
    if not fits:
        return [f"{path} is not in the document"]
    template = fits[0]  # the document lists routes in matching order
    response = found["paths"][template]["get"]["responses"].get(str(reply.status))
    if response is None:
        return [f"{template}: status {reply.status} is not described"]
    schema = {**response["content"]["application/json"]["schema"], "components": found["components"]}
    errors = jsonschema.Draft202012Validator(schema).iter_errors(reply.json)
    return [f"{template}: {error.json_path}: {error.message[:200]}" for error in errors]


def group_mismatches(watched_cluster: WatchedCluster, group: str) -> list[str]:
    """Check all routes of a group, except synonyms of those that change servers: a plan takes a second."""
    routes = (
        route
        for route in ROUTES
        if route.group == group and not (route.is_synonym and route.state == CHANGES)
    )
    return [line for route in routes for line in route_mismatches(watched_cluster, route)]


def route_mismatches(
    watched_cluster: WatchedCluster, route: Route, *, is_for_real: bool = False
) -> list[str]:
    """Return a line for each difference between a route's reply and orchestrator's.

    A route that changes servers is requested as a dry run, unless ``is_for_real`` is set.
    """
    is_plan = route.state == CHANGES and not is_for_real
    path = (
        f"{route.request_path}{'&' if '?' in route.request_path else '?'}dry-run=true"
        if is_plan
        else route.request_path
    )
    target = f"/api/{fill_path(watched_cluster, path)}"
    reply = get(watched_cluster, path)
    if reply.type != JSON:
        return [f"{target}: {reply.status} {reply.type} {reply.body[:80]!r}"]
    wrong = openapi_mismatches(watched_cluster, target, reply)
    value = reply.json
    is_error = isinstance(value, dict) and value.get("Code") == "ERROR"
    is_expected = is_plan or is_error == (route.state == REFUSED or route.fails)
    if not is_expected or reply.status != (500 if is_error else 200):
        return [*wrong, f"{target}: {reply.status} {reply.body[:200]!r}"]
    if is_error and not value["Message"]:
        wrong.append(f"{target}: refused without a word")
    if is_error or route.form == "env":
        if list(value) != ["Code", "Message", "Details"]:
            return [*wrong, f"{target}: no envelope: {list(value)}"]
        value = value["Details"]
    if is_plan and not is_error:
        return wrong if value["Steps"] or value["Notes"] else [*wrong, f"{target}: an empty plan"]
    kind = "null" if route.state == REFUSED or (is_error and route.state == CHANGES) else route.kind
    return [*wrong, *shape_mismatches(value, kind, target)]


def run_client_in_process(watched_cluster: WatchedCluster, *words: str) -> tuple[int, list[str], str]:
    """Run the client like `run_client`, but in this process, which is ten times faster."""

    def run_it() -> tuple[int, list[str], str]:
        with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
            status = run(("-U", watched_cluster.node.url, "-c", *words))
        return status, out.getvalue().splitlines(), err.getvalue()

    return _retry_until_leader(run_it, lambda done: done[2])
