"""Registers routes for reads, for changes on the local node, and for changes that run on the leader.

Path parameters are written as ``:name`` and are passed to the handler as strings.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from fastapi import APIRouter, Depends, Request
from fastapi.routing import APIRoute
from starlette.convertors import StringConvertor, register_url_convertor
from starlette.responses import Response

from api.forwarding import run_on_leader
from api.routes.call import Call, ToCall, TooManyChangesError, UnauthorizedError
from api.routes.descriptions import DESCRIPTIONS, Description, Parameter, Reply
from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.model.request_errors import NodeError
from services.registrations.callers import AuditRequest
from services.store.errors import StoreError

_PARAMETER = re.compile(r":([a-z_]+)")
_AUDIT_SECONDS = 1.0
_AUDITED_CHARACTERS = 1000


class _SegmentConvertor(StringConvertor):
    """Matches a decoded path segment as orchestrator does: one or more characters other than ``/#?``."""

    regex = "[^/#?]+"


register_url_convertor("segment", _SegmentConvertor())


def _to_starlette_parameter(match: re.Match[str]) -> str:
    """``:path`` matches the rest of the path, including slashes. Any other parameter matches one segment."""
    return "{path:path}" if match[1] == "path" else f"{{{match[1]}:segment}}"


async def _authorize_change(call: ToCall) -> None:
    reason = call.why_not_change()
    if reason:
        raise UnauthorizedError(reason)
    if call.caller.front:  # the forwarding node has already counted this request
        return
    if call.request.method != "POST" and not call.settings.AllowChangesByGet:
        raise UnauthorizedError("Unauthorized: changes require a POST request (AllowChangesByGet)")
    if call.api.change_rate.is_exceeded(call.by, call.settings.ChangesPerMinute):
        raise TooManyChangesError(
            f"Nothing was done: {call.by} exceeded the limit of {call.settings.ChangesPerMinute} changes per "
            "minute (ChangesPerMinute)"
        )


async def _audit_request(call: ToCall) -> None:
    """Audit a change before it runs, as it may end this node's leadership. Store errors do not block it."""
    request, description = call.request, DESCRIPTIONS.get(call.request.scope["endpoint"])
    declared = description.query if description is not None else {}
    query = {name: value for name, value in request.query_params.items() if name in declared}
    if query.get("dry-run") == "true":
        return
    address = f"{quote(request.scope['path'], safe='/:')}?{urlencode(query, safe='/:')}".removesuffix("?")
    line = f"{request.method} {address[:_AUDITED_CHARACTERS]}"
    if call.node.status().is_leader:
        with contextlib.suppress(NodeError, StoreError, TimeoutError):
            await wait_for(call.node.register(AuditRequest(line=line, by=call.by)), _AUDIT_SECONDS)
            return
    call.node.events.append("request", f"{line}, by {call.by}", at=utc_now())


class _ForwardedRoute(APIRoute):
    """A route that runs on the leader. Other nodes forward the request."""

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        local_handler = super().get_route_handler()

        async def handler(request: Request) -> Response:
            call = Call(request)
            if call.node.status().is_leader:
                return await local_handler(request)
            await _authorize_change(call)
            return await run_on_leader(request, call.node, call.api.url_prefix, local_handler)

        return handler


def read_router() -> APIRouter:
    return APIRouter()


def change_router(*, here: bool = False, audits: bool = True) -> APIRouter:
    """Create a router that rejects callers without write permission before the handler runs.

    Requests are forwarded to the leader unless ``here`` is set, for routes that concern the local node. Turn
    ``audits`` off for handlers that write their own audit entries or only read.
    """
    kind = APIRoute if here else _ForwardedRoute
    checks = (_authorize_change, _audit_request) if audits else (_authorize_change,)
    return APIRouter(dependencies=[Depends(check) for check in checks], route_class=kind)


def route[Handler: Callable[..., Awaitable[Response]]](
    router: APIRouter, *paths: str, reply: Reply | None = None, query: Mapping[str, Parameter] | None = None
) -> Callable[[Handler], Handler]:
    """Register a handler under each path for ``GET`` and ``HEAD``, and also ``POST`` if it makes changes.

    ``reply`` and ``query`` describe the response and the query parameters. A route without ``reply`` is not
    part of the documented API.
    """

    def register(handler: Handler) -> Handler:
        if reply is not None:
            DESCRIPTIONS[handler] = Description(
                reply,
                dict(query or {}),
                changes=bool(router.dependencies),
                is_forwarded=router.route_class is _ForwardedRoute,
            )
        for path in paths:
            router.add_api_route(
                "/" + _PARAMETER.sub(_to_starlette_parameter, path),
                handler,
                methods=["GET", "HEAD", "POST"] if router.dependencies else ["GET", "HEAD"],
                response_model=None,
                include_in_schema=False,  # api.routes.openapi replaces FastAPI's schema
            )
        return handler

    return register
