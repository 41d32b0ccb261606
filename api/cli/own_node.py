"""Sends requests to the local node, using the port or socket, TLS files and password in its settings."""

from __future__ import annotations

import contextlib
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from api.cli.client.http import Api, parse_endpoint
from services.config import ConfigurationError, Settings
from services.host.tls_files import client_context, current_context
from services.model.request_errors import OWN_USER_HEADER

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


def ask_own_node(settings: Settings, path: str, limit_seconds: float) -> Any:
    """Request a path below the node's URL once, and return the parsed JSON. Raises OSError or ValueError."""
    return replace(own_api(settings, header=_OWN_USER), url=settings.own_url).get_once(path, limit_seconds)


def follow_events(settings: Settings, handle: Callable[[Mapping[str, Any]], None]) -> None:
    """Poll for the node's events and pass each to ``handle``, until the process exits."""
    last_seq = 0
    while True:
        path = f"api/events?since={last_seq}&wait={_EVENT_WAIT_SECONDS}"
        try:
            events = ask_own_node(settings, path, _EVENT_WAIT_SECONDS + 5)
        except OSError, ValueError:
            time.sleep(0.5)
            continue
        last_seq = events[-1]["Seq"] if events else last_seq
        for event in sorted(events, key=lambda event: event["At"]):  # they come from several actors
            handle(event)
        time.sleep(0.05)
