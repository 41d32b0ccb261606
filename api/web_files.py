"""Serves the web page's files from ``api/web``."""

from __future__ import annotations

import html
from pathlib import Path

from starlette.exceptions import HTTPException
from starlette.responses import HTMLResponse, Response
from starlette.staticfiles import StaticFiles
from starlette.types import Scope

_FOLDER = Path(__file__).with_name("web")
_FILES = StaticFiles(directory=_FOLDER)
INDEX = "index.html"
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "manifest-src 'self'; base-uri 'self'; form-action 'none'; frame-ancestors 'none'"
)
"""The Content-Security-Policy. It forbids content from other hosts, and running text as script or HTML."""
_HEADERS = {
    "content-security-policy": POLICY,
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",  # the referrer proves that a change request comes from the web UI
    "cache-control": "no-cache",  # the browser revalidates every time, and usually gets a 304
}


async def file_reply(path: str, scope: Scope) -> Response | None:
    """Return the response for a path relative to the folder, or None if there is no such file."""
    try:
        reply = await _FILES.get_response(path, scope)
    except HTTPException:
        return None
    reply.headers.update(_HEADERS)
    return reply


def page_reply(prefix: str) -> Response:
    """Return the page itself. ``prefix`` is the prefix of all URLs."""
    page = (_FOLDER / INDEX).read_text(encoding="utf-8")
    return HTMLResponse(page.replace('<base href="', f'<base href="{html.escape(prefix)}'), headers=_HEADERS)
