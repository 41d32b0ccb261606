"""A node's HTTP interface: a FastAPI application on top of `services.node.interface.Node`.

The middleware, outermost first, turns crashes into plain 500 responses and strips trailing slashes,
compresses responses if the client accepts gzip, counts requests, and authenticates the caller (unless the
path is public or another node has done so). The route then responds, or forwards a change to the leader.
All routes accept ``GET``, and change routes also ``POST``. Any other path or method gets a plain 404.
"""

from __future__ import annotations

import socket
import threading
import traceback

import structlog
from fastapi import FastAPI, Request
from starlette.exceptions import HTTPException
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from api.admission import AdmissionMiddleware, OpenPaths
from api.client_certificates import ClientCertificateMiddleware
from api.exposition.requests import RequestCounter
from api.forwarding import ForwardedRequestMiddleware
from api.replies import GZIP_FROM_BYTES, GZIP_LEVEL, json_reply, mysql_timestamp_format, not_found, plain
from api.request_limits import BodyTooLargeError, refuse_oversized
from api.routes import (
    audit,
    clusters,
    counters,
    events,
    haproxy,
    health,
    hostnames,
    importing,
    instances,
    key_values,
    login,
    metrics,
    node,
    openapi,
    operations,
    outlooks,
    page,
    page_history,
    pools,
    progress,
    prometheus,
    proxysql,
    raft,
    recovery,
    refused,
    registrations,
    routine_work,
    rules,
    stream,
    tags,
    web,
)
from api.routes.call import Api, BadRequestError, TooManyChangesError, UnauthorizedError
from api.routes.routing import read_router, route
from api.wire.codecs import key_to_wire
from services.config import Settings
from services.leadership.forwarding.client import CHALLENGE_PATH
from services.model.request_errors import (
    LossNotAcceptedError,
    NodeError,
    NotLeaderError,
    OperationRunningError,
    PlanChangedError,
    RequestUnconfirmedError,
)
from services.model.tags import InvalidTagError
from services.node.interface import Node
from services.node.startup_checks import refuse_unsupported
from services.registrations.durations import InvalidDurationError
from services.store.errors import StoreError

_log = structlog.get_logger(__name__)

_STATUS_PATH = "/api/status"
_CHECKS = ("lb-check", "leader-check", "status", "health")
_PROXY_CHECKS = ("_ping", "routed-leader-check", "raft-health")
_NAME_LOOKUP_SECONDS = 2.0
_API_MODULES = (
    instances,
    clusters,
    registrations,
    tags,
    pools,
    recovery,
    routine_work,
    operations,
    outlooks,
    page,
    page_history,
    progress,
    rules,
    audit,
    hostnames,
    node,
    key_values,
    importing,
    raft,
    refused,
    metrics,
    proxysql,
    haproxy,
    events,
    openapi,
)
"""The modules that serve ``/api``, in matching order. Each has one or more of the `_ROUTER_NAMES`."""
_ROUTER_NAMES = ("reads", "changes", "here")
_REQUEST_ERRORS = (
    BadRequestError,
    InvalidDurationError,
    InvalidTagError,
    TooManyChangesError,
    UnauthorizedError,
    NodeError,
    StoreError,
)
"""The exceptions whose message is returned in an ``ERROR`` envelope."""
_STATUS_BY_ERROR: dict[type[Exception], int] = {BodyTooLargeError: 413, TooManyChangesError: 429}


def create_app(node_behind: Node) -> FastAPI:
    """Create the HTTP application for a node.

    ``URLPrefix``, ``StatusEndpoint`` and the identity in messages are read once; all other settings are read
    per request. Raises ConfigurationError for unsupported settings, such as an unknown authentication method.
    """
    settings = node_behind.settings
    refuse_unsupported(settings)
    prefix = _prefix(settings.URLPrefix)
    app = FastAPI(openapi_url=None, docs_url=None, redoc_url=None, redirect_slashes=False)
    app.state.api = Api(
        node_behind,
        url_prefix=prefix,
        message_prefix=_message_prefix(settings, node_behind.status().hostname),
    )
    bases = {"", prefix}  # of health checks and metrics; "" is for clients that bypass the proxy
    _add_routes(app, settings, prefix, bases)
    app.add_exception_handler(HTTPException, _handle_not_found)
    for kind in _REQUEST_ERRORS:
        app.add_exception_handler(kind, _handle_request_error)
    # The middleware added last is the outermost.
    app.add_middleware(
        AdmissionMiddleware,
        node=node_behind,
        paths=_open_paths(settings, prefix, bases),
        failures=app.state.api.failed_logins,
    )
    status_paths = {path for base in bases for path in _status_paths(base, settings)}
    app.add_middleware(ClientCertificateMiddleware, node=node_behind, status=status_paths)
    app.add_middleware(ForwardedRequestMiddleware, node=node_behind, prefix=prefix)
    app.add_middleware(RequestCounter, totals=app.state.api.requests)
    app.add_middleware(GZipMiddleware, minimum_size=GZIP_FROM_BYTES, compresslevel=GZIP_LEVEL)
    app.add_middleware(_CompatibilityMiddleware, times_of_mysql=not settings.uses_sqlite)
    return app


def _open_paths(settings: Settings, prefix: str, bases: set[str]) -> OpenPaths:
    return OpenPaths(
        public={base + path for base in bases for path in health.PATHS},
        metrics={base + path for base in bases for path in prometheus.PATHS},
        checks={_status_path(settings, prefix), *(f"{prefix}/api/{check}" for check in _CHECKS)},
        proxy_checks={f"{prefix}/api/{check}" for check in _PROXY_CHECKS},
        login=f"{prefix}/{login.PATH}",
    )


def _status_path(settings: Settings, prefix: str) -> str:
    """Any path but the default is used as configured, without the prefix."""
    path = settings.StatusEndpoint.rstrip("/")
    return prefix + path if path == _STATUS_PATH else path


def _status_paths(prefix: str, settings: Settings) -> tuple[str, ...]:
    """Return the health check paths that load balancers and kubelets request."""
    checks = (f"{prefix}/api/{check}" for check in _CHECKS)
    return (
        *checks,
        prefix + CHALLENGE_PATH,
        f"{prefix}{settings.StatusEndpoint}",
        *(prefix + path for path in health.PATHS),
    )


def _add_routes(app: FastAPI, settings: Settings, prefix: str, monitoring_bases: set[str]) -> None:
    status = read_router()
    route(status, _status_path(settings, prefix).removeprefix("/"), reply=node.STATUS)(node.status)
    served = [("", status)]
    for name in _ROUTER_NAMES:
        served += [
            (f"{prefix}/api", getattr(module, name)) for module in _API_MODULES if hasattr(module, name)
        ]
    app.include_router(stream.reads, prefix=f"{prefix}/api")
    served += [(prefix, login.reads), (prefix, web.reads)]
    for base in monitoring_bases:
        served += [(base, health.reads), (base, prometheus.reads), (base, counters.reads)]
    for base, router in served:
        app.include_router(router, prefix=base)
    app.state.api.served = served
    for root in {"/", prefix or "/"}:
        app.add_api_route(root, web.home, methods=["GET", "HEAD"], include_in_schema=False)


def _prefix(text: str) -> str:
    """Normalize a URL prefix to one leading slash and no trailing slash. An empty prefix stays empty."""
    text = text.strip("/")
    return f"/{text}" if text else ""


def _message_prefix(settings: Settings, hostname: str) -> str:
    kind = settings.PrependMessagesWithOrcIdentity.lower()
    if kind in ("", "none"):
        return ""
    names = {"hostname": hostname, "custom": settings.CustomOrcIdentity}
    identity = names[kind] if kind in names else _lookup_fqdn()
    return f"Orchestrator {identity or settings.CustomOrcIdentity or hostname} says: "


def _lookup_fqdn() -> str:
    """Return this host's fully qualified domain name, or "" if the lookup times out."""
    names: list[str] = []
    lookup = threading.Thread(target=lambda: names.append(socket.getfqdn()), daemon=True)
    lookup.start()
    lookup.join(_NAME_LOOKUP_SECONDS)
    return names[0] if names else ""


async def _handle_not_found(_request: Request, _error: Exception) -> Response:
    """Return 404 for both an unknown path and an unsupported method, as orchestrator does."""
    return not_found()


async def _handle_request_error(request: Request, error: Exception) -> Response:
    api: Api = request.app.state.api
    key = error.details if isinstance(error, NodeError) else None
    body = {
        "Code": "ERROR",
        "Message": api.message_prefix + str(error),
        "Details": None if key is None else key_to_wire(key),
    }
    # The web page and the client react to these errors, and must not depend on their wording.
    if isinstance(error, OperationRunningError):
        body["ErrorCode"] = "still-running"
    elif isinstance(error, RequestUnconfirmedError):
        body["ErrorCode"] = "unconfirmed"
    elif isinstance(error, PlanChangedError):
        body["ErrorCode"] = "plan-changed"
    elif isinstance(error, LossNotAcceptedError):
        body["ErrorCode"] = "needs-accept-loss"
    elif isinstance(error, NotLeaderError):
        body["ErrorCode"] = "not-leader"
    return json_reply(body, _STATUS_BY_ERROR.get(type(error), 500))


class _CompatibilityMiddleware:
    """Strips trailing slashes, selects the timestamp format of orchestrator's backend, and turns an unhandled
    exception into a one-line 500 response and a logged traceback."""

    def __init__(self, app: ASGIApp, times_of_mysql: bool) -> None:
        self._app = app
        self._times_of_mysql = times_of_mysql

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        if (refusal := refuse_oversized(scope)) is not None:
            await refusal(scope, receive, send)
            return
        path = scope["path"]
        if len(path) > 1 and path.endswith("/"):
            scope = {**scope, "path": path[:-1]}
        started = False

        async def send_noting_start(message: Message) -> None:
            nonlocal started
            started = started or message["type"] == "http.response.start"
            await send(message)

        try:
            with mysql_timestamp_format(self._times_of_mysql):
                await self._app(scope, receive, send_noting_start)
        except Exception:
            # Log the traceback as text: a logger that prints local variables would leak credentials.
            _log.error("request crashed", path=path, traceback=traceback.format_exc())
            if started:
                raise
            await plain("500 Internal Server Error", 500)(scope, receive, send)
