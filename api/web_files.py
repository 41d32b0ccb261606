"""Serves the web UI's static files from ``api/web``, with content types, ETags and cached compression."""

from __future__ import annotations

import gzip
import hashlib
from dataclasses import dataclass
from pathlib import Path

from starlette.datastructures import Headers
from starlette.responses import Response

_FOLDER = Path(__file__).with_name("web")
_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".ico": "image/x-icon",
    ".json": "application/json",
    ".webmanifest": "application/manifest+json",
    ".txt": "text/plain; charset=utf-8",
}
"""Content types by file extension. Files with other extensions are not served."""
_ALREADY_COMPRESSED = frozenset({".png", ".ico"})
_BASE = b'<base href="/web/">'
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
    "vary": "Accept-Encoding",
}


@dataclass(frozen=True, slots=True)
class _CachedFile:
    modified_ns: int
    kind: str
    etag: str
    plain: bytes
    gzipped: bytes


class WebFiles:
    """A cache of static files that reloads a file when it changes. ``prefix`` is the prefix of all URLs."""

    def __init__(self, prefix: str = "", folder: Path = _FOLDER) -> None:
        self._folder = folder.resolve()
        self._base = f'<base href="{_escape_html(prefix)}/web/">'.encode()
        self._files: dict[Path, _CachedFile] = {}

    def reply(self, path: str, headers: Headers) -> Response | None:
        """Return the response for a file path relative to the folder, or None if there is no such file."""
        file = self._load_file(path)
        if file is None:
            return None
        tags = [tag.strip().removeprefix("W/") for tag in headers.get("if-none-match", "").split(",")]
        reply_headers = {**_HEADERS, "etag": file.etag}
        if file.etag in tags:
            return Response(status_code=304, headers=reply_headers)
        reply_headers["content-type"] = file.kind
        if file.gzipped and "gzip" in headers.get("accept-encoding", ""):
            return Response(file.gzipped, headers={**reply_headers, "content-encoding": "gzip"})
        return Response(file.plain, headers=reply_headers)

    def _load_file(self, path: str) -> _CachedFile | None:
        """Load a file. Return None instead of raising if the path is invalid or outside the folder."""
        try:
            file = (self._folder / path).resolve()
            kind = _TYPES.get(file.suffix)
            if kind is None or not file.is_relative_to(self._folder) or not file.is_file():
                return None
            modified_ns = file.stat().st_mtime_ns
            cached = self._files.get(file)
            if cached is None or cached.modified_ns != modified_ns:
                plain = file.read_bytes().replace(_BASE, self._base)
                etag = f'"{hashlib.sha256(plain).hexdigest()[:24]}"'
                gzipped = b"" if file.suffix in _ALREADY_COMPRESSED else gzip.compress(plain, 9, mtime=0)
                cached = self._files[file] = _CachedFile(modified_ns, kind, etag, plain, gzipped)
        except OSError, ValueError:
            return None
        return cached


def _escape_html(text: str) -> str:
    return text.replace("&", "&amp;").replace('"', "&quot;").replace("<", "&lt;")
