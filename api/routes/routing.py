"""Registration of routes: for reads, for changes, and for changes that the acting node carries out.

Path parameters are written ``:name`` and passed to the handler as texts.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from fastapi import APIRouter, Depends, Request
from fastapi.routing import APIRoute
from starlette.convertors import StringConvertor, register_url_convertor
from starlette.responses import Response

from api.forwarding import forward_change, wins_election
from api.routes.call import Call, ToCall, TooManyChangesError, UnauthorizedError
from api.routes.descriptions import DESCRIPTIONS, Description, Parameter, Reply
from services.host.timeouts import wait_for
from services.host.times import utc_now
from services.model.request_errors import NodeError
from services.registrations.callers import AuditRequest
from services.store.errors import StoreError

__all__ = ["changing_router", "reading_router", "route"]

_PARAMETER = re.compile(r":([a-z_]+)")
_AUDIT_SECONDS = 1.0
_AUDITED_CHARACTERS = 1000


class _SegmentConvertor(StringConvertor):
    """One or more characters other than ``/``, ``#`` and ``?``, in the decoded path, as in orchestrator."""

    regex = "[^/#?]+"


register_url_convertor("segment", _SegmentConvertor())
_WHOLE = frozenset({"path"})
"""Parameters that are the rest of the path, with its slashes."""


def _converted(found: re.Match[str]) -> str:
    return f"{{{found[1]}:{'path' if found[1] in _WHOLE else 'segment'}}}"


async def _may_change(call: ToCall) -> None:
    reason = call.why_not_change()
    if reason:
        raise UnauthorizedError(reason)
    if call.caller.front:  # that node has counted it
        return
    if call.request.method != "POST" and not call.settings.AllowChangesByGet:
        raise UnauthorizedError("Unauthorized: changes are accepted by POST alone (AllowChangesByGet)")
    if call.api.change_rate.is_exceeded(call.by, call.settings.ChangesPerMinute):
        raise TooManyChangesError(
            f"Nothing was done: more than {call.settings.ChangesPerMinute} changes a minute by {call.by} "
            "(ChangesPerMinute)"
        )


async def _audit(call: ToCall) -> None:
    """Before the change, after which this node may not act any more. A store that fails holds up nothing."""
    request, description = call.request, DESCRIPTIONS.get(call.request.scope["endpoint"])
    declared = description.query if description is not None else {}
    query = {name: value for name, value in request.query_params.items() if name in declared}
    if query.get("dry-run") == "true":
        return
    address = f"{quote(request.scope['path'], safe='/:')}?{urlencode(query, safe='/:')}".removesuffix("?")
    line = f"{request.method} {address[:_AUDITED_CHARACTERS]}"
    if call.node.status().is_leader:
        with contextlib.suppress(NodeError, StoreError, asyncio.TimeoutError):
            await wait_for(call.node.register(AuditRequest(line=line, by=call.by)), _AUDIT_SECONDS)
            return
    call.node.events.append("request", f"{line}, by {call.by}", at=utc_now())


class _ForwardedRoute(APIRoute):
    """A route that the acting node carries out: others forward the request."""

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        here = super().get_route_handler()

        async def handler(request: Request) -> Response:
            call = Call(request)
            if call.node.status().is_leader:
                return await here(request)
            await _may_change(call)
            if await wins_election(call.node):
                return await here(request)
            return await forward_change(request, call.node, call.api.url_prefix)

        return handler


def reading_router() -> APIRouter:
    return APIRouter()


def changing_router(*, here: bool = False, audits: bool = True) -> APIRouter:
    """Refuses callers without permission to change anything, before the handler is called.

    A node that does not act forwards the request to the acting one, unless the routes are about the node
    itself (``here``). Without ``audits`` the handlers write the audit themselves, or only read.
    """
    kind = APIRoute if here else _ForwardedRoute
    checks = (_may_change, _audit) if audits else (_may_change,)
    return APIRouter(dependencies=[Depends(check) for check in checks], route_class=kind)


Handler = TypeVar("Handler", bound=Callable[..., Awaitable[Response]])


def route(
    router: APIRouter, *paths: str, reply: Reply | None = None, query: Mapping[str, Parameter] | None = None
) -> Callable[[Handler], Handler]:
    """Serve the handler under each path, to ``GET`` and ``HEAD``; a change to ``POST`` too.

    ``reply`` and ``query`` describe its reply and the parameters of its query. Without ``reply`` the route is
    not part of the API.
    """

    def serve(handler: Handler) -> Handler:
        if reply is not None:
            DESCRIPTIONS[handler] = Description(
                reply,
                dict(query or {}),
                changes=bool(router.dependencies),
                is_forwarded=router.route_class is _ForwardedRoute,
            )
        for path in paths:
            router.add_api_route(
                "/" + _PARAMETER.sub(_converted, path),
                handler,
                methods=["GET", "HEAD", "POST"] if router.dependencies else ["GET", "HEAD"],
                response_model=None,
                include_in_schema=False,  # in FastAPI's schema; see api.routes.openapi
            )
        return handler

    return serve
