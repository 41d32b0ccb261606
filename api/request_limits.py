"""The size limits of a request."""

from __future__ import annotations

from starlette.responses import Response
from starlette.types import Scope

from api.replies import json_reply
from services.model.request_errors import MAX_HEAD_BYTES, UnavailableError

MAX_BODY_BYTES = 1024 * 1024


class BodyTooLargeError(UnavailableError):
    def __init__(self) -> None:
        super().__init__(f"nothing was done: the request body exceeds {MAX_BODY_BYTES} bytes")


def refuse_oversized(scope: Scope) -> Response | None:
    """Return the refusal of an oversized request. The HTTP parser limits only heads that are incomplete."""
    url = len(scope.get("raw_path") or scope["path"]) + len(scope["query_string"])
    if url + sum(len(name) + len(value) for name, value in scope["headers"]) > MAX_HEAD_BYTES:
        message = f"nothing was done: the URL and headers exceed {MAX_HEAD_BYTES} bytes"
        return _refusal(message, 414 if url > MAX_HEAD_BYTES else 431)
    length = dict(scope["headers"]).get(b"content-length", b"")
    if length.isdigit() and int(length) > MAX_BODY_BYTES:
        return _refusal(str(BodyTooLargeError()), 413)
    return None


def _refusal(message: str, status: int) -> Response:
    return json_reply({"Code": "ERROR", "Message": message, "Details": None}, status)
