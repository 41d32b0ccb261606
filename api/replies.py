"""Response formats, as in orchestrator: bare JSON, JSON in an envelope, and plain-text 404 and 500.

Each response is a plain `Response` around serialised bytes, so outgoing data is not validated.
"""

from __future__ import annotations

import asyncio
import gzip
import re
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import Receive, Scope, Send

from api.wire.codecs import dumps

GZIP_FROM_BYTES = 1
"""The minimum size for gzip. As in orchestrator, every response is compressed if the client accepts it."""
GZIP_LEVEL = 1
"""Instance lists compress well at any level, and level 1 takes a third of the time of level 5."""

_THREAD_FROM_BYTES = 128 * 1024

_JSON = "application/json; charset=UTF-8"
_TEXT = "text/plain; charset=utf-8"


_times_of_mysql: ContextVar[bool] = ContextVar("times_of_mysql", default=False)
_STORED_TIME = re.compile(r'"(2\d{3}-\d\d-\d\d)T(\d\d:\d\d:\d\d)Z"')


@contextmanager
def mysql_timestamp_format(wanted: bool) -> Iterator[None]:
    """Format stored timestamps as MySQL does (``2026-11-22 20:46:24``) within this context, if ``wanted``."""
    token = _times_of_mysql.set(wanted)
    try:
        yield
    finally:
        _times_of_mysql.reset(token)


class JsonText(str):
    """A string that is already serialised JSON."""

    __slots__ = ()


def json_reply(value: Any, status: int = 200) -> Response:
    """Return a JSON response without an envelope."""
    return Response(_json_bytes(value), status_code=status, headers={"content-type": _JSON})


def envelope(code: str, message: str, details: Any = None) -> Response:
    """Return a JSON response in an envelope, with HTTP status 200 for ``OK`` and 500 for any ``ERROR``."""
    return json_reply(envelope_json(code, message, details), 200 if code == "OK" else 500)


def envelope_json(code: str, message: str, details: Any = None) -> JsonText:
    """Serialise an envelope to JSON. If ``details`` is a `JsonText`, it is inserted unchanged."""
    inner = details if isinstance(details, JsonText) else dumps(details)
    return JsonText(f'{{"Code":"{code}","Message":{dumps(message)},"Details":{inner}}}')


def plain(text: str, status: int = 200) -> Response:
    return PlainTextResponse(text, status_code=status, headers={"content-type": _TEXT})


def not_found() -> Response:
    return plain("404 page not found\n", 404)


class Body:
    """A reusable JSON response body, which is serialised and compressed only once."""

    __slots__ = ("_gzipped", "plain")

    def __init__(self, value: Any) -> None:
        self.plain = _json_bytes(value)
        self._gzipped: asyncio.Task[bytes] | None = None

    async def gzipped(self) -> bytes:
        """Return the gzipped body. Large bodies use a thread, so requests and Topology updates continue."""
        if self._gzipped is None:
            self._gzipped = asyncio.create_task(self._compress())
        return await asyncio.shield(self._gzipped)

    async def _compress(self) -> bytes:
        compress = partial(gzip.compress, self.plain, GZIP_LEVEL, mtime=0)
        return await asyncio.to_thread(compress) if len(self.plain) >= _THREAD_FROM_BYTES else compress()


class _GzippedResponse(Response):
    def __init__(self, body: Body) -> None:
        super().__init__()
        self._content = body

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = {"content-type": _JSON, "vary": "Accept-Encoding", "content-encoding": "gzip"}
        await Response(await self._content.gzipped(), headers=headers)(scope, receive, send)


class SnapshotCache:
    """Caches response bodies built from snapshots that are replaced as a whole, such as the topology.

    Only the bodies for the latest snapshots are kept. To bound the size of the cache, keys must be derived
    from the snapshots and not from requests.
    """

    def __init__(self) -> None:
        self._snapshots: tuple[object, ...] = ()
        self._bodies: dict[Hashable, Body] = {}

    def get(self, made_of: tuple[object, ...], key: Hashable, build: Callable[[], Any]) -> Body:
        """Return the body cached under ``key``. Call ``build`` if it is missing or ``made_of`` changed."""
        same = len(made_of) == len(self._snapshots) and all(
            new is old for new, old in zip(made_of, self._snapshots, strict=True)
        )
        if not same:
            self._snapshots, self._bodies = made_of, {}
        body = self._bodies.get(key)
        if body is None:
            body = self._bodies[key] = Body(build())
        return body


def cached(request: Request, body: Body) -> Response:
    if len(body.plain) >= GZIP_FROM_BYTES and "gzip" in request.headers.get("accept-encoding", ""):
        return _GzippedResponse(body)
    return Response(body.plain, headers={"content-type": _JSON})


def json_text(value: Any) -> str:
    """Serialise a value to JSON, using the application's timestamp format."""
    text = value if isinstance(value, JsonText) else dumps(value)
    return _STORED_TIME.sub(r'"\1 \2"', text) if _times_of_mysql.get() else text


def _json_bytes(value: Any) -> bytes:
    # Strings from MySQL may contain invalid UTF-8, which must not fail the whole response.
    return json_text(value).encode("utf-8", "replace")
