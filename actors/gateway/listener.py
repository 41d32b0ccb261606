"""TLS for the API listener, and the connection limits that uvicorn lacks.

A client has `_WAIT_SECONDS` to send a complete request and `_READ_SECONDS` to resume reading a response. At
the connection limit, the longest-waiting connection is dropped, so slow clients cannot lock others out.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from typing import Any, ClassVar

import h11
from uvicorn.protocols.http.h11_impl import H11Protocol

from services.config import Settings
from services.host.limits import raise_open_file_limit
from services.host.ports import unmapped
from services.host.socket_owner import PEER_USER, peer_user
from services.host.tls_errors import IsolatedSession, isolate_errors
from services.host.tls_files import current_context, file_stamp
from services.model.request_errors import MAX_HEAD_BYTES

_WAIT_SECONDS = 10.0
_READ_SECONDS = 30
_CONNECTIONS_MAX = 2000


def listener_options(settings: Settings) -> dict[str, Any]:
    """Return options for `uvicorn.Config`. Raises OSError or ValueError if a certificate is unreadable."""

    class ListenerConnection(_Connection):
        waiting: ClassVar[dict[_Connection, asyncio.TimerHandle]] = {}
        most = min(_CONNECTIONS_MAX, raise_open_file_limit() // 2)  # leave some for the store and Ray
        certificate_file = settings.SSLCertFile if settings.UseMutualTLS else ""

    options: dict[str, Any] = {"http": ListenerConnection, "ws": "none"}
    options["h11_max_incomplete_event_size"] = MAX_HEAD_BYTES
    if settings.UseSSL:
        options |= {"ssl_certfile": settings.SSLCertFile, "ssl_keyfile": settings.SSLPrivateKeyFile or None}
    if settings.UseMutualTLS:
        # Load balancer health checks have no client certificate, so `ClientCertificates` enforces it instead.
        options |= {"ssl_ca_certs": settings.SSLCAFile, "ssl_cert_reqs": ssl.CERT_OPTIONAL}
    return options


def prepare_tls(listening: ssl.SSLContext, settings: Settings, on_plain_http: Callable[[], None]) -> None:
    """Isolate the connections' errors, and make each handshake use the current certificate files."""

    class Session(IsolatedSession):  # asyncio reports no failed handshake to the server
        def do_handshake(self) -> None:
            try:
                super().do_handshake()
            except ssl.SSLError as error:
                if getattr(error, "reason", "") == "HTTP_REQUEST":
                    on_plain_http()
                raise

    isolate_errors(listening).sslobject_class = Session
    files = settings.SSLCertFile, settings.SSLPrivateKeyFile, settings.SSLCAFile * settings.UseMutualTLS

    def make() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files[0], files[1] or None, password="")
        if files[2]:
            context.load_verify_locations(files[2])
        context.verify_mode = listening.verify_mode
        return context

    def select_context(connection: Any, _name: str | None, _context: object) -> None:
        connection.context = current_context("api", files, make)

    current_context("api", files, make)
    listening.sni_callback = select_context


@lru_cache(maxsize=1)
def _own_certificate(file: str, _stamp: object) -> bytes:
    """Return the first certificate in the file as DER, or empty bytes while the file is being replaced."""
    try:
        text = Path(file).read_text(encoding="ascii", errors="replace")
        begin, end = text.index(ssl.PEM_HEADER), text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)
        return ssl.PEM_cert_to_DER_cert(text[begin:end])
    except OSError, ValueError:
        return b""


class _Connection(H11Protocol):
    waiting: ClassVar[dict[_Connection, asyncio.TimerHandle]]
    """The connections that are waiting for a request or the rest of one, oldest first."""
    most: ClassVar[int]
    certificate_file: ClassVar[str]
    """The path of this node's certificate if mutual TLS is enabled, otherwise empty."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        raw = transport.get_extra_info("socket")
        self.app_state = {**self.app_state, PEER_USER: peer_user(raw)}
        if self.certificate_file:
            self.app_state |= self._certificate_state(transport)
        super().connection_made(transport)
        if self.client:  # access rules and the audit log use this address
            self.client = unmapped(self.client[0]), self.client[1]
        with contextlib.suppress(OSError):  # the client has already disconnected
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * _READ_SECONDS)
        self._update_request_timer()
        if len(self.connections) > self.most:
            next(iter(self.waiting))._disconnect()

    def _certificate_state(self, transport: asyncio.Transport) -> dict[str, Any]:
        """Return the client certificate's details for the request state.

        ``units`` holds the organizational units of a verified certificate, or None without one. ``is_own`` is
        true for this node's own certificate, which ``orchestray serve`` presents in order to print events.
        """
        certificate = transport.get_extra_info("peercert") or {}
        names = [pair for name in certificate.get("subject", ()) for pair in name]
        units = frozenset(value for kind, value in names if kind == "organizationalUnitName")
        own = _own_certificate(self.certificate_file, file_stamp(self.certificate_file))
        is_own = bool(certificate) and transport.get_extra_info("ssl_object").getpeercert(True) == own
        return {"units": units if certificate else None, "is_own": is_own}

    def handle_events(self) -> None:
        super().handle_events()
        self._update_request_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        super().connection_lost(exc)

    def _update_request_timer(self) -> None:
        if self.conn.their_state not in (h11.IDLE, h11.SEND_BODY):
            self._stop_waiting()
        elif self not in self.waiting:
            self.waiting[self] = self.loop.call_later(_WAIT_SECONDS, self._disconnect)

    def _stop_waiting(self) -> None:
        if self in self.waiting:
            self.waiting.pop(self).cancel()

    def _disconnect(self) -> None:
        self._stop_waiting()
        if self.cycle is not None and self.cycle.response_started:
            self.transport.close()  # the rest of the response is still sent
        else:
            self.transport.abort()  # with TLS, a graceful close would wait for the client again
