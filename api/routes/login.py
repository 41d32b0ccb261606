"""The login route for ``AuthenticationMethod`` ``token``. It exchanges a single-use token for a cookie."""

from __future__ import annotations

import time

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from api.access_tokens import COOKIE, cookie_for, is_revoked, parse_public_token
from api.forwarding import run_on_leader
from api.routes.call import Call, ToCall, UnauthorizedError
from api.routes.routing import read_router, route
from services.registrations.callers import UseToken

reads = read_router()
PATH = "web/access-token"


@route(reads, PATH)
async def log_in(call: ToCall) -> Response:
    settings, public = call.settings, call.query("publicToken").strip()
    reply = RedirectResponse(f"{call.api.url_prefix}/", 302, {"Cache-Control": "no-store"})
    if settings.AuthenticationMethod != "token" or call.request.method != "GET":
        return reply
    key = await call.node.forwarding_secret()
    token = parse_public_token(key, public)
    if token is None:
        raise _token_error(call, "was not issued by this installation")
    if time.time() - token.made_at > settings.AccessTokenUseExpirySeconds:
        raise _token_error(
            call, f"is older than {settings.AccessTokenUseExpirySeconds} s (AccessTokenUseExpirySeconds)"
        )
    if await is_revoked(call.node.store, token):
        raise _token_error(call, "was revoked")

    async def use(_: Request) -> Response:
        if not await call.node.register(UseToken(token_id=token.id, by=f"{token.owner} from {call.address}")):
            raise _token_error(call, "has already been used")
        return reply

    # Only the leader knows whether the token has been used.
    used = await run_on_leader(call.request, call.node, call.api.url_prefix, use)
    if used.status_code != reply.status_code:
        return used
    reply.set_cookie(
        COOKIE,
        cookie_for(key, public),
        max_age=60 * settings.AccessTokenExpiryMinutes,
        path=call.api.url_prefix or "/",
        secure=settings.UseSSL or call.request.headers.get("x-forwarded-proto") == "https",
        httponly=True,
        samesite="strict",
    )
    return reply


def _token_error(call: Call, reason: str) -> UnauthorizedError:
    call.api.failed_logins.note(call.address, f"the token {reason}")
    return UnauthorizedError(f"Unauthorized: this token {reason}; get a new one: `orchestray access-token`")
