"""Sends requests to the local node, using the port or socket, TLS files and password in its settings."""

from __future__ import annotations

import base64
import http.client
import json
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from typing import Any

from api.cli.client.unix_socket import SCHEME, UnixConnection
from services.config import Settings
from services.host.tls_files import client_context, current_context

_MAX_REPLY_BYTES = 16 * 1024 * 1024
_EVENT_WAIT_SECONDS = 20


class _UnixHandler(urllib.request.AbstractHTTPHandler):
    def unknown_open(self, request: urllib.request.Request) -> http.client.HTTPResponse | None:
        return self.do_open(UnixConnection, request) if request.type == SCHEME else None

    handler_order = 0


class LocalNodeClient:
    """An HTTP client for the local node. It bypasses proxies, which must not see the node's password."""

    def __init__(self, settings: Settings) -> None:
        self._url = settings.own_url
        self._headers = {}
        if settings.AuthenticationMethod in ("basic", "multi"):
            pair = f"{settings.HTTPAuthUser}:{settings.HTTPAuthPassword.reveal()}"
            self._headers["Authorization"] = "Basic " + base64.b64encode(pair.encode()).decode()
        self._settings = settings
        self._opener()  # fail early if the TLS files are unusable

    def _opener(self) -> urllib.request.OpenerDirector:
        handlers: list[urllib.request.BaseHandler] = [urllib.request.ProxyHandler({}), _UnixHandler()]
        if self._settings.UseSSL:
            files = self._settings.SSLCertFile, self._settings.SSLPrivateKeyFile
            context = current_context(("own node", self._settings.UseMutualTLS), files, self._new_context)
            handlers.append(urllib.request.HTTPSHandler(context=context))
        return urllib.request.build_opener(*handlers)

    def _new_context(self) -> ssl.SSLContext:
        """Trust the node's own certificate. Skip the host name check, as it is not issued for 127.0.0.1."""
        settings = self._settings
        context = client_context(settings.SSLCertFile)
        context.check_hostname = False
        if settings.UseMutualTLS:
            context.load_cert_chain(settings.SSLCertFile, settings.SSLPrivateKeyFile or None)
        return context

    def get(self, path: str, timeout: float) -> Any:
        """Request a path and return the parsed JSON. Raises OSError, ValueError or HTTPException."""
        request = urllib.request.Request(f"{self._url}/{path}", headers=self._headers)  # noqa: S310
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
