"""Sends requests to the local node, using the port or socket, TLS files and password in its settings."""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from api.cli.client.http import Api, parse_endpoint
from api.cli.client.unix_socket import SCHEME, UnixConnection
from services.config import ConfigurationError, Settings
from services.host.tls_files import client_context, current_context
from services.model.request_errors import OWN_USER_HEADER

_MAX_REPLY_BYTES = 16 * 1024 * 1024
_EVENT_WAIT_SECONDS = 20
_OWN_USER = f"{OWN_USER_HEADER}: true"


def own_api(settings: Settings, *, auth: str = "", header: str = "") -> Api:
    """Return the node's API for the client. Raises OSError if its certificate cannot be read."""
    if settings.AuthenticationMethod == "token" and not header:
        from api.cli.access_token import cookie_header

        with contextlib.suppress(ConfigurationError):  # a user who cannot read the store may still look
            header = cookie_header(settings)
    api = parse_endpoint(settings.own_url, auth=auth or _login(settings), header=header or _OWN_USER)
    return replace(api, tls=_context(settings) if settings.UseSSL else None)


def _login(settings: Settings) -> str:
    has_password = settings.AuthenticationMethod in ("basic", "multi")
    return f"{settings.HTTPAuthUser}:{settings.HTTPAuthPassword.reveal()}" if has_password else ""


def _context(settings: Settings) -> ssl.SSLContext:
    """Trust the node's own certificate. Skip the host name check, as it need not name 127.0.0.1."""

    def make() -> ssl.SSLContext:
        context = client_context(settings.SSLCertFile)
        context.check_hostname = False
        if settings.UseMutualTLS:
            context.load_cert_chain(settings.SSLCertFile, settings.SSLPrivateKeyFile or None)
        return context

    files = settings.SSLCertFile, settings.SSLPrivateKeyFile
    return current_context(("own node", settings.UseMutualTLS), files, make)


class _UnixHandler(urllib.request.AbstractHTTPHandler):
    def unknown_open(self, request: urllib.request.Request) -> http.client.HTTPResponse | None:
        return self.do_open(UnixConnection, request) if request.type == SCHEME else None

    handler_order = 0


class LocalNodeClient:
    """An HTTP client for the local node. It bypasses proxies, which must not see the node's password."""

    def __init__(self, settings: Settings) -> None:
        self._url = settings.own_url
        self._headers = parse_endpoint(self._url, auth=_login(settings), header=_OWN_USER).headers
        self._settings = settings
        self._opener()  # fail early if the TLS files are unusable

    def _opener(self) -> urllib.request.OpenerDirector:
        handlers: list[urllib.request.BaseHandler] = [urllib.request.ProxyHandler({}), _UnixHandler()]
        if self._settings.UseSSL:
            handlers.append(urllib.request.HTTPSHandler(context=_context(self._settings)))
        return urllib.request.build_opener(*handlers)

    def get(self, path: str, timeout: float) -> Any:
        """Request a path and return the parsed JSON. Raises OSError, ValueError or HTTPException."""
        request = urllib.request.Request(f"{self._url}/{path}", headers=dict(self._headers))  # noqa: S310
        try:
            with self._opener().open(request, timeout=timeout) as reply:
                return json.loads(reply.read(_MAX_REPLY_BYTES))
        except urllib.error.HTTPError as error:
            error.close()
            raise

    def follow_events(self, handle: Callable[[Mapping[str, Any]], None]) -> None:
        """Poll for the node's events and pass each to ``handle``, until the process exits."""
        last_seq = 0
        while True:
            try:
                events = self.get(
                    f"api/events?since={last_seq}&wait={_EVENT_WAIT_SECONDS}", _EVENT_WAIT_SECONDS + 5
                )
            except OSError, ValueError, http.client.HTTPException:
                time.sleep(0.5)
                continue
            last_seq = events[-1]["Seq"] if events else last_seq
            for event in sorted(events, key=lambda event: event["At"]):  # they come from several actors
                handle(event)
            time.sleep(0.05)
