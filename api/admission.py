"""Admits a request or refuses it, before any route sees it."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass

from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from api.auth import Caller, authenticate
from api.failed_logins import FailedLogins
from api.local_callers import Origin, why_stranger
from api.replies import envelope_json, json_reply
from services.model.request_errors import OWN_USER_HEADER
from services.node.interface import Node

_STATUS_CODE = re.compile(r"(?<=/leader-check)/[^/]+$")


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenPaths:
    """The paths that need less than a login, because load balancers, kubelets and scrapers have none."""

    public: Collection[str]
    metrics: Collection[str]
    """They reveal cluster and server names, so they are public only with ``PrometheusWithoutPassword``."""
    checks: Collection[str]
    """For any caller who is not asked for a password, and for ``readonly`` without one."""
    proxy_checks: Collection[str]
    """For any caller who is not asked for a password."""
    login: str


@dataclass(slots=True)
class AdmissionMiddleware:
    """Responds with 401 or 403, or else stores ``caller`` in the request state."""

    app: ASGIApp
    node: Node
    paths: OpenPaths
    failures: FailedLogins

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        handler = self.app
        if scope["type"] == "http" and "caller" not in scope.get("state", {}):
            if (caller := await self._identify(scope)) is None:
                handler = _ask_for_password()
            elif caller.denial and not self._is_open(scope["path"], caller):
                handler = json_reply(envelope_json("ERROR", f"Unauthorized: {caller.denial}"), 403)
            else:
                scope.setdefault("state", {})["caller"] = caller
        await handler(scope, receive, send)

    async def _identify(self, scope: Scope) -> Caller | None:
        path, paths = scope["path"], self.paths
        if path in paths.public or (path in paths.metrics and self.node.settings.PrometheusWithoutPassword):
            return Caller(may_change=False)
        origin = Origin.of(scope)
        caller = await authenticate(self.node, origin)
        if caller is None:
            if "authorization" in origin.headers:  # a browser first asks without a password
                self.failures.note(origin.peer, "wrong user or password")
        elif caller.refusal:
            self.failures.note(origin.peer, caller.refusal)
        elif (
            caller.denial and OWN_USER_HEADER in origin.headers and not await why_stranger(self.node, origin)
        ):
            return Caller(may_change=False)
        return caller

    def _is_open(self, path: str, caller: Caller) -> bool:
        if _STATUS_CODE.sub("", path) in self.paths.checks:
            return True
        if self.node.settings.AuthenticationMethod == "token" and path == self.paths.login:
            return True
        return not caller.user and path in self.paths.proxy_checks


def _ask_for_password() -> Response:
    challenge = {"WWW-Authenticate": 'Basic realm="Authorization Required"'}
    return PlainTextResponse("Not Authorized", status_code=401, headers=challenge)
