"""The client's HTTP layer: endpoint selection, timeouts and retries.

It uses only the standard library, so that a command starts in a tenth of a second. Every request has a
connect timeout and a total timeout. When the total timeout expires, a timer shuts down the socket, which also
aborts a response that trickles in one byte at a time.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit, urlunsplit

from api.cli.client.options import ClientError
from api.cli.client.unix_socket import SCHEME, UnixConnection
from services.host.tls_files import client_context

RETRY_PAUSES_SECONDS = (0.1, 0.2, 0.5, 1.0, 2.0, 2.5, 5.0, 0.0)
"""The pause after each of the eight attempts, about 11.3 s in total. They match orchestrator-client's."""

CONNECT_SECONDS = 3.0
READ_SECONDS = 30.0
CHANGE_SECONDS = 600.0  # a recovery request returns only when the recovery has finished
LAST_TRY_STARTS_SECONDS = 30.0
LEADER_CHECK_SECONDS = 1.0
MAX_REPLY_BYTES = 256 * 1024 * 1024

_ANSWERS_WITHOUT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
_AMBIGUOUS_STATUSES = frozenset({502, 504})
"""Statuses from a proxy that has already forwarded the request, which may therefore have been executed."""


class NoSuchRouteError(Exception):
    """The server has no route for a path."""


class UnknownOutcomeError(ClientError):
    """A request for a change was sent, but no reply arrived."""


class StatusError(OSError):
    """The server has answered with a status other than 200."""


class _NoReplyError(OSError):
    """No complete response arrived. ``sent`` is True if the server may have received the request."""

    def __init__(self, reason: str, *, sent: bool) -> None:
        super().__init__(reason)
        self.sent = sent

    @property
    def tls_advice(self) -> str:
        """Return the cause and the fix if TLS failed in a way that no retry mends, or ""."""
        if isinstance(self.__cause__, ssl.SSLError) and self.__cause__.reason in _ANSWERS_WITHOUT_TLS:
            return ". It answers without TLS: use http://, or restart the node if you have just set UseSSL"
        if not isinstance(self.__cause__, ssl.SSLCertVerificationError):
            return ""
        return (
            f". Its certificate was refused ({self.__cause__.verify_message}): use the host name in the "
            "certificate, and set SSL_CERT_FILE to the CA's file"
        )


@dataclass(frozen=True, slots=True)
class Api:
    """An API endpoint, whose URL ends in ``/api``, and the headers that authenticate the caller."""

    url: str
    headers: Mapping[str, str] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None
    """By default, the system's CAs are trusted."""

    def get(self, path: str, *, changes: bool = False, may_be_missing: bool = False) -> Any:
        """Send ``GET <api>/<path>`` and return the parsed JSON response, whatever its HTTP status.

        If no JSON response arrives, retry after a pause, unless the request is a change that may have been
        executed. Raises ClientError if all attempts fail. With ``may_be_missing``, raises NoSuchRouteError
        immediately if the route does not exist.
        """
        url = f"{self.url}/{quote(path.removeprefix('/'), safe='/?&=%:;,@+$!*()[]~')}"
        limit_seconds = CHANGE_SECONDS if changes else READ_SECONDS
        last_start, advice = time.monotonic() + LAST_TRY_STARTS_SECONDS, ""
        for pause_seconds in RETRY_PAUSES_SECONDS:
            try:
                status, body = _fetch(url, self.headers, self.tls, limit_seconds)
            except _NoReplyError as error:
                if changes and error.sent:
                    raise self._unknown_outcome_error(path, str(error)) from error
                if advice := error.tls_advice:
                    break
                if isinstance(error.__cause__, ConnectionResetError) and self.url.startswith("http:"):
                    advice = ". It closed the connection: if it has UseSSL, use https://"
            else:
                if status == http.HTTPStatus.UNAUTHORIZED:
                    raise _access_denied_error(self.url)
                with contextlib.suppress(ValueError):
                    reply = json.loads(body)
                    if status == http.HTTPStatus.FORBIDDEN and isinstance(reply, dict) and "Message" in reply:
                        raise ClientError(reply["Message"])
                    return reply
                if may_be_missing and status == http.HTTPStatus.NOT_FOUND:
                    raise NoSuchRouteError(path)
                if changes and status in _AMBIGUOUS_STATUSES:
                    raise self._unknown_outcome_error(path, f"HTTP status {status}")
            if time.monotonic() + pause_seconds > last_start:
                break
            time.sleep(pause_seconds)
        raise ClientError(
            f"Cannot access orchestrator at {mask_credentials(self.url)}.  "
            f"Check ORCHESTRATOR_API is configured correctly and orchestrator is running{advice}"
        )

    def get_once(self, path: str, limit_seconds: float) -> Any:
        """Return the parsed body of a successful reply, without retries. Raises OSError or ValueError."""
        status, body = _fetch(f"{self.url}/{path}", self.headers, self.tls, limit_seconds)
        if status != http.HTTPStatus.OK:
            raise StatusError(f"{self.url}/{path} returns {status}")
        return json.loads(body)

    def post(self, path: str, value: object) -> Any:
        """POST a value as JSON, without retries, and return the reply's ``Details``. Raises ClientError."""
        headers = {**self.headers, "Content-Type": "application/json", "X-Orchestray": "client"}
        try:
            status, body = _fetch(
                f"{self.url}/{path}", headers, self.tls, READ_SECONDS, json.dumps(value).encode()
            )
        except _NoReplyError as error:
            raise ClientError(
                f"No reply from {mask_credentials(self.url)} ({error}): is a node running there?"
            ) from None
        if status == http.HTTPStatus.UNAUTHORIZED:
            raise _access_denied_error(self.url)
        with contextlib.suppress(ValueError, KeyError, TypeError):
            reply = json.loads(body)
            if reply["Code"] != "OK":
                raise ClientError(reply["Message"])
            return reply["Details"]
        raise ClientError(
            f"{mask_credentials(self.url)} returned status {status} for {path}: "
            "check that it is an orchestray node"
        )

    def _unknown_outcome_error(self, path: str, reason: str) -> UnknownOutcomeError:
        return UnknownOutcomeError(
            f"No reply from {mask_credentials(self.url)} to {path.partition('?')[0]} ({reason}): "
            "the request may have been executed. Check the result before you retry"
        )

    def status_of(self, path: str) -> int:
        """Return the HTTP status of a path, or 0 if there is no response within a second."""
        try:
            return _fetch(f"{self.url}/{path}", self.headers, self.tls, LEADER_CHECK_SECONDS)[0]
        except _NoReplyError as error:
            if error.tls_advice and path == "leader-check":  # the first of several checks
                sys.stderr.write(f"Skipping {mask_credentials(self.url)}{error.tls_advice}\n")
            return 0


def parse_endpoint(endpoint: str, *, auth: str = "", header: str = "") -> Api:
    """Parse an endpoint URL. The scheme, credentials, ``/api`` and a trailing slash are all optional."""
    if "://" not in endpoint:
        endpoint = f"http://{endpoint}"
    url = _parse_url(endpoint.removesuffix("/"))
    path = url.path if url.path.endswith("/api") else f"{url.path}/api"
    if not auth and url.username is not None:
        auth = f"{unquote(url.username)}:{unquote(url.password or '')}"
    headers = {"User-Agent": "orchestray-client"}
    if auth:
        headers["Authorization"] = f"Basic {base64.b64encode(auth.encode()).decode()}"
    if header:
        name, colon, value = header.partition(":")
        if not colon or not name.strip() or not header.isprintable():
            raise ClientError("the authentication header must have the form Name:value, on one line")
        headers[name.strip()] = value.strip()
    host = url.netloc.rpartition("@")[2]
    return Api(urlunsplit((url.scheme, host, path, "", "")), headers)


def choose_api(endpoints: str, *, auth: str = "", header: str = "", changes: bool = True) -> Api:
    """Return the only endpoint, unchecked, or else the first that is the leader or can reach the leader.

    A read-only request may fall back to any reachable node. Raises ClientError if no endpoint qualifies.
    """
    apis = [parse_endpoint(endpoint, auth=auth, header=header) for endpoint in endpoints.split()]
    if not apis:
        raise ClientError("no endpoint: set ORCHESTRATOR_API or -U")
    if len(apis) == 1:
        return apis[0]
    for path in ("leader-check", "routed-leader-check"):
        leader = _first_ok(apis, path)
        if leader is not None:
            return leader
    serving = None if changes else _first_ok(apis, "lb-check")
    if serving is not None:
        sys.stderr.write(f"There is currently no leader: reading from {mask_credentials(serving.url)}\n")
        return serving
    raise ClientError(
        f"Cannot determine leader from {' '.join(mask_credentials(word) for word in endpoints.split())}"
    )


def _first_ok(apis: Sequence[Api], path: str) -> Api | None:
    for api in apis:
        status = api.status_of(path)
        if status == http.HTTPStatus.UNAUTHORIZED:
            raise _access_denied_error(api.url)
        if status == http.HTTPStatus.OK:
            return api
    return None


def mask_credentials(url: str) -> str:
    scheme, separator, rest = url.rpartition("://")
    authority, slash, path = rest.partition("/")
    _, at, host = authority.rpartition("@")
    return f"{scheme}{separator}{'****@' if at else ''}{host}{slash}{path}"


def _access_denied_error(url: str) -> ClientError:
    return ClientError(
        f"Access to {mask_credentials(url)} was denied: 401 Unauthorized. Check ORCHESTRATOR_AUTH_USER and "
        "ORCHESTRATOR_AUTH_PASSWORD, or -b"
    )


def _parse_url(url: str) -> SplitResult:
    try:
        parts = urlsplit(url)
        parts.port  # noqa: B018 - reading the port validates it
    except ValueError as error:
        raise ClientError(f"{mask_credentials(url)} is not a valid URL: {error}") from error
    if parts.scheme not in ("http", "https", SCHEME) or not parts.hostname:
        raise ClientError(f"{mask_credentials(url)} is not a valid URL: it needs http or https, and a host")
    return parts


def _fetch(
    url: str,
    headers: Mapping[str, str],
    tls: ssl.SSLContext | None,
    limit_seconds: float,
    posted: bytes | None = None,
) -> tuple[int, bytes]:
    """Send one GET or POST request, and return the status and body. Raises _NoReplyError."""
    parts = _parse_url(url)
    assert parts.hostname
    timeout = min(CONNECT_SECONDS, limit_seconds)
    connection: http.client.HTTPConnection
    if parts.scheme == SCHEME:
        connection = UnixConnection(parts.netloc, timeout=timeout)
    elif parts.scheme == "https":
        connection = http.client.HTTPSConnection(
            parts.hostname, parts.port, timeout=timeout, context=tls or client_context()
        )
    else:
        connection = http.client.HTTPConnection(parts.hostname, parts.port, timeout=timeout)
    sent, target = False, urlunsplit(("", "", parts.path, parts.query, ""))
    try:
        connection.connect()
        assert connection.sock is not None
        connection.sock.settimeout(limit_seconds)
        with _socket_deadline(limit_seconds, connection.sock):
            sent = True
            connection.request("GET" if posted is None else "POST", target, posted, dict(headers))
            response = connection.getresponse()
            body = response.read(MAX_REPLY_BYTES)
            # Without a Content-Length, a socket shutdown looks like the end of the body.
            if response.length:
                raise _NoReplyError("the reply was cut off", sent=True)
            return response.status, body
    except (OSError, http.client.HTTPException, ValueError) as error:
        raise _NoReplyError(str(error) or type(error).__name__, sent=sent) from error
    finally:
        connection.close()


@contextlib.contextmanager
def _socket_deadline(limit_seconds: float, sock: socket.socket) -> Iterator[None]:
    """Shut down the socket when the timeout expires, which interrupts any call blocked on it."""
    expired = threading.Event()

    def shut_down() -> None:
        expired.set()
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)

    timer = threading.Timer(limit_seconds, shut_down)
    timer.daemon = True
    timer.start()
    try:
        yield
        if expired.is_set():
            raise _NoReplyError(f"timed out after {limit_seconds:g} s", sent=True)
    finally:
        timer.cancel()
