"""An asynchronous connection to one server, with a timeout on every operation.

PyMySQL is blocking, and its timeouts apply to each ``recv``, so a server that trickles bytes could block it
forever. Sockets are therefore connected in the event loop (``server_socket``), and PyMySQL runs in a thread
pool. On timeout, the socket is shut down, which unblocks the thread immediately, and the connection is
closed. The most frequent commands, polls and pings, do not need a thread (see ``exchange``).

Each ``timeout`` covers the server's processing time. The measured network round-trip time is added to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar

import pymysql
from pymysql.cursors import DictCursor

from services.host import round_trips
from services.model.channel import TOO_MANY_CONNECTIONS
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.errors import (
    AUTHENTICATION_FAILED,
    CERTIFICATE_REFUSED,
    CLEARTEXT_REFUSED,
    TLS_FAILED,
    ConnectError,
    LostError,
    StatementError,
    connect_outcome,
    tls_failure_advice,
)
from services.mysql.login import Login, TlsFiles, tls_context
from services.mysql.protocol.exchange import Exchange, NoReplyError
from services.mysql.protocol.last_addresses import LastAddress, last_address
from services.mysql.protocol.server_socket import (
    SERVER_THREADS,
    ThreadPools,
    await_greeting,
    connected_socket,
    discard_result,
    os_error_text,
)
from services.mysql.protocol.session_state import OWN_STATEMENTS, SessionDriver
from services.mysql.protocol.text_protocol import PING, QUIT, ErrorReply, MalformedError, Result, query_packet

__all__ = ["Connection", "Login", "Row", "TlsFiles", "tls_context"]

Row = dict[str, Any]

_GREETING_ROUND_TRIPS = 2
_AUTHENTICATION_ROUND_TRIPS = 6  # TLS, authentication plugin switch, key exchange, session settings
_REFUSED_LOGIN_ROUND_TRIPS = 6
_STATEMENT_ROUND_TRIPS = 2  # a long reply needs a second round trip
_requires_tls: set[InstanceKey] = set()
"""High-latency servers that rejected a login without TLS. Skipping that attempt saves round trips."""
_FULL_SERVER_RETRIES, _FULL_SERVER_PAUSE_SECONDS = 40, 0.017
"""Every client that a full server refuses occupies the administrators' connection during its handshake."""
_SECURE_TRANSPORT_REQUIRED = 3159
_SERVER_SHUTDOWN = 1053
_ACCESS_DENIED = 1045
"""This error is also returned for a non-TLS login to a REQUIRE SSL account, regardless of the password."""
_NETWORK_ERRORS = frozenset({0, 1053, 1927, 2002, 2003, 2006, 2013, 2014, 2055, 3169, 4031})
"""Client-side errors, and the errors sent when a server terminates a session (shutdown, kill, timeout)."""


class Connection:
    """An authenticated connection. It supports only one operation at a time."""

    threads: ClassVar[ThreadPools] = SERVER_THREADS
    session_setup: ClassVar[str] = OWN_STATEMENTS

    def __init__(self, key: InstanceKey, raw: socket.socket, driver: Any) -> None:
        self.key = key
        self._raw = raw
        self._driver = driver
        self._exchange: Exchange | None = None  # set while the event loop, not a thread, owns the socket
        self._closed = False
        self._busy = False
        self._opened_at = time.monotonic()
        self.tls_failure = ""
        """Why the connection lacks the TLS that the server offers and the login prefers."""
        self._released = threading.Lock()  # acquired once, by the thread that closes the descriptor

    @classmethod
    async def open(
        cls, key: InstanceKey, login: Login, *, timeout: float, greeted: Callable[[], None] = lambda: None
    ) -> Connection:
        """Resolve the host name, connect and log in, all within ``timeout`` seconds. Raises ConnectError.

        ``greeted`` is called when the server's greeting arrives, several round trips before the login ends.
        If the name does not resolve, the server's last address is tried. That attempt, and one with a second
        password, each get a timeout of their own.
        """
        deadline = time.monotonic() + timeout
        for _ in range(_FULL_SERVER_RETRIES):
            try:
                return await cls._open_by_name(key, login, timeout, greeted)
            except ConnectError as error:
                if error.errno != TOO_MANY_CONNECTIONS or time.monotonic() > deadline:
                    raise
            await asyncio.sleep(_FULL_SERVER_PAUSE_SECONDS)
        return await cls._open_by_name(key, login, timeout, greeted)

    @classmethod
    async def _open_by_name(
        cls, key: InstanceKey, login: Login, timeout: float, greeted: Callable[[], None]
    ) -> Connection:
        try:
            return await cls._open_at(key, key, login, timeout, greeted)
        except ConnectError as error:
            last = last_address(key)
            if error.outcome is not CheckOutcome.UNRESOLVED or last is None:
                raise
        login = replace(login, certificate_name=key.hostname)
        try:
            connection = await cls._open_at(key, InstanceKey(last.address, key.port), login, timeout, greeted)
            await connection._verify_identity(last, timeout)
        except ConnectError as error:
            text = f"no such host; at its last address {last.address}: {error.text}"
            raise ConnectError(key, error.outcome, text, error.errno) from None
        connection.key = key
        return connection

    async def _verify_identity(self, last: LastAddress, timeout: float) -> None:
        try:
            ((row,),) = await self.query("SELECT @@hostname AS host, @@server_id AS id", timeout=timeout)
        except (LostError, StatementError) as error:
            self.abort()
            raise ConnectError(self.key, CheckOutcome.FAILED, error.text) from None
        if (row["host"], row["id"]) != (last.hostname, last.server_id):
            await self.close()
            raise ConnectError(self.key, CheckOutcome.REFUSED, "another server has taken the address")

    @classmethod
    async def _open_at(
        cls,
        key: InstanceKey,
        endpoint: InstanceKey,
        login: Login,
        timeout: float,
        greeted: Callable[[], None],
    ) -> Connection:
        first, *others = login.attempts_for(key)
        try:
            return await cls._negotiate_tls(endpoint, first, timeout, greeted)
        except ConnectError as error:
            if error.errno != _ACCESS_DENIED or not others:
                raise
            try:
                connection = await cls._negotiate_tls(endpoint, others[0], timeout, greeted)
            except ConnectError:
                raise error from None
        login.prefer(key, others[0])
        return connection

    @classmethod
    async def _negotiate_tls(
        cls, key: InstanceKey, login: Login, timeout: float, greeted: Callable[[], None]
    ) -> Connection:
        """A failed handshake must not stop a failover, so it only bars passwords from the connection."""
        if login.offered_tls is None or login.tls_always:
            return await cls._with_required_tls(key, login, timeout, greeted)
        try:
            deadline = asyncio.get_running_loop().time() + timeout
            return await cls._open(
                key, login, login.offered_tls, deadline, timeout, greeted=greeted, is_optional=True
            )
        except ConnectError as error:
            if error.errno != TLS_FAILED:
                raise
            failure = error.text
        connection = await cls._with_required_tls(key, login, timeout, greeted)
        if not connection.uses_tls:
            connection.tls_failure = failure
        return connection

    @classmethod
    async def _with_required_tls(
        cls, key: InstanceKey, login: Login, timeout: float, greeted: Callable[[], None]
    ) -> Connection:
        deadline = asyncio.get_running_loop().time() + timeout

        async def attempt(tls: TlsFiles | None) -> Connection:
            nonlocal deadline
            try:
                return await cls._open(key, login, tls, deadline, timeout, greeted=greeted)
            finally:
                deadline += round_trips.allowance(_REFUSED_LOGIN_ROUND_TRIPS, key.hostname)

        if login.tls is None or login.tls_always:
            return await attempt(login.tls)
        if key in _requires_tls:
            try:
                return await attempt(login.tls)
            except ConnectError as error:
                if error.outcome.is_timeout or error.outcome is CheckOutcome.REFUSED:
                    raise
                _requires_tls.discard(key)
        try:
            return await attempt(None)
        except ConnectError as error:
            may_send_cleartext = error.errno == CLEARTEXT_REFUSED and login.tls.verifies_server
            if error.errno not in (_SECURE_TRANSPORT_REQUIRED, _ACCESS_DENIED) and not may_send_cleartext:
                raise
            try:
                connection = await attempt(login.tls)
            except _UnusableFilesError as unusable:
                text = f"{unusable.text}; without TLS: {error.text}"
                raise ConnectError(key, error.outcome, text, error.errno) from None
            except ConnectError as with_tls:
                lacks_tls = may_send_cleartext and with_tls.errno == TLS_FAILED
                if with_tls.errno == CLEARTEXT_REFUSED or not (error.errno == _ACCESS_DENIED or lacks_tls):
                    raise
                # The server did respond, so report the first error.
                more = f"; with TLS: {with_tls.text}" if CERTIFICATE_REFUSED in with_tls.text else ""
                raise ConnectError(key, error.outcome, error.text + more, error.errno) from None
        if round_trips.allowance(1, key.hostname):
            _requires_tls.add(key)
        return connection

    @classmethod
    async def _open(
        cls,
        key: InstanceKey,
        login: Login,
        tls: TlsFiles | None,
        deadline: float,
        timeout: float,
        *,
        greeted: Callable[[], None],
        is_optional: bool = False,
    ) -> Connection:
        loop = asyncio.get_running_loop()
        raw = await connected_socket(key, login.allowed_networks, deadline, timeout, cls.threads)
        try:
            deadline += round_trips.allowance(_GREETING_ROUND_TRIPS, key.hostname)
            if not await await_greeting(key, raw, deadline, timeout) and is_optional:
                tls = None
            greeted()
            deadline += round_trips.allowance(_AUTHENTICATION_ROUND_TRIPS, key.hostname)
            options: dict[str, Any] = {"ssl": _context_for(key, tls)} if tls else {"ssl_disabled": True}
            driver = SessionDriver(
                setup=cls.session_setup,
                allows_cleartext=login.allows_cleartext,
                host=login.certificate_name or key.hostname,
                port=key.port,
                user=login.user,
                password=login.password,
                cursorclass=DictCursor,
                program_name="orchestray",
                defer_connect=True,
                **options,
            )
            connection = cls(key, raw, driver)
            remaining = max(0.001, deadline - loop.time())
            await connection._log_in(remaining, uses_tls=tls is not None, is_tls_optional=is_optional)
            round_trips.measure(key.hostname, connection._socket())
        except StatementError as error:
            raw.close()
            raise ConnectError(key, connect_outcome(error.errno), error.text, error.errno) from None
        except LostError as error:
            raw.close()
            text = f"no handshake within {timeout:g} s" if error.timed_out else error.text
            raise ConnectError(key, error.outcome, text) from None
        except BaseException:
            raw.close()
            raise
        return connection

    async def _log_in(self, timeout: float, *, uses_tls: bool, is_tls_optional: bool) -> None:
        try:
            # PyMySQL sets the blocking mode itself, and its connect() accepts an already connected socket.
            await self._run_in_thread(partial(self._driver.connect, self._raw), timeout)
        except LostError as error:
            has_greeted = hasattr(self._driver, "server_version")
            # A path that drops large packets stalls the handshake, although a plain login works.
            has_stalled = is_tls_optional and self._driver.has_unfinished_handshake
            if (error.timed_out and not has_stalled) or not (uses_tls and has_greeted):
                raise
            # Either side ends a TLS handshake that it refuses, and a reset can overtake the alert. If the
            # server has died instead, the next connection shows that.
            text = f"the TLS handshake failed: {error.text}"
            raise ConnectError(self.key, CheckOutcome.REJECTED, text, TLS_FAILED) from None

    async def query(self, sql: str, *, timeout: float) -> list[list[Row]]:
        """Run one or more statements, and return a list of rows for each statement.

        Raises LostError, or StatementError, in which case the remaining statements were not run.
        """
        return await self._run_in_thread(partial(_fetch_all, self._driver, sql), timeout)

    async def query_texts(
        self, sql: str, *, timeout: float, known: Sequence[Result | None] = ()
    ) -> list[Result]:
        """Run statements like ``query``, but faster and with all values as strings. Use for repeated queries.

        ``known`` holds earlier results of the same statements. An unchanged result reuses the earlier object.
        """
        return await self._run_in_loop(query_packet(sql), timeout, known)

    async def stream(
        self, command: int, payload: bytes, consume: Callable[[bytes], bool], *, timeout: float
    ) -> None:
        """Send a command, and pass each packet to ``consume`` in a thread until EOF or a False result."""

        def work() -> None:
            self._driver._execute_command(command, payload)
            while not (packet := self._driver._read_packet()).is_eof_packet() and consume(
                packet.get_all_data()
            ):
                pass

        await self._run_in_thread(work, timeout)

    async def ping(self, *, timeout: float) -> list[Result]:
        """Send COM_PING. Raises LostError."""
        return await self._run_in_loop(PING, timeout)

    async def _run_in_loop(
        self, packet: bytes, timeout: float, known: Sequence[Result | None] = ()
    ) -> list[Result]:
        if self._closed:
            raise LostError(self.key, "the connection is closed", timed_out=False)
        try:
            return await self.exchange.run(packet, timeout=self._total_timeout(timeout), known=known)
        except ErrorReply as refusal:
            raise self._error_for(refusal.errno, refusal.text) from None
        except NoReplyError:
            self.abort()
            raise LostError(self.key, f"no response within {timeout:g} s", timed_out=True) from None
        except OSError as error:
            self.abort()
            raise LostError(self.key, os_error_text(error), timed_out=False) from None
        except MalformedError as error:
            self.abort()
            text = f"the server's packets are malformed ({error})"
            raise ConnectError(self.key, CheckOutcome.NOT_MYSQL, text) from None
        except BaseException:
            self.abort()
            raise

    def _total_timeout(self, timeout: float) -> float:
        return timeout + round_trips.allowance(_STATEMENT_ROUND_TRIPS, self.key.hostname)

    @property
    def exchange(self) -> Exchange:
        """Return the means to run commands in the event loop. It is valid until a thread runs one."""
        if self._exchange is None:
            used = self._socket()
            used.setblocking(False)
            self._exchange = Exchange(used)
        return self._exchange

    def _release_exchange(self) -> None:
        if self._exchange is not None:
            self._exchange.release()
            self._exchange = None

    async def _run_in_thread[T](self, work: Callable[[], T], timeout: float) -> T:
        if self._exchange is not None:
            self._release_exchange()
            with contextlib.suppress(OSError):  # the driver will report a closed socket
                self._socket().setblocking(True)
        self._busy = True
        future = asyncio.get_running_loop().run_in_executor(self.threads.driver, self._thread_main, work)
        future.add_done_callback(discard_result)
        try:
            done, _ = await asyncio.wait({future}, timeout=self._total_timeout(timeout))
        except asyncio.CancelledError:
            self.abort()
            raise
        if not done:
            self.abort()
            raise LostError(self.key, f"no response within {timeout:g} s", timed_out=True)
        try:
            return future.result()
        except pymysql.err.MySQLError as error:
            raise self._translate_error(error) from None
        except (OSError, ssl.SSLError) as error:
            self.abort()
            raise LostError(self.key, os_error_text(error), timed_out=False) from None
        except Exception as error:
            # The driver parses replies with assertions and unpacking, so bad packets can raise any exception.
            self.abort()
            # The account's authentication plugin needs a missing package. PyMySQL has no exception for this.
            if "package is required" in str(error):
                text = f"{error}: reinstall orchestray's dependencies"
                raise ConnectError(self.key, CheckOutcome.DENIED, text) from None
            text = f"the server's packets are malformed ({type(error).__name__})"
            raise ConnectError(self.key, CheckOutcome.NOT_MYSQL, text) from None

    def _thread_main[T](self, work: Callable[[], T]) -> T:
        try:
            return work()
        finally:
            self._busy = False
            if self._closed:
                self._close_descriptor()

    def _translate_error(self, error: pymysql.err.MySQLError) -> LostError | StatementError:
        errno = error.args[0] if error.args and isinstance(error.args[0], int) else 0
        if not errno and isinstance(error, pymysql.err.OperationalError):
            # The driver gives no number to an authentication exchange that it cannot follow.
            return self._error_for(AUTHENTICATION_FAILED, f"authentication failed: {error}")
        if isinstance(cause := getattr(error, "original_exception", None), ssl.SSLError):
            return self._error_for(errno, str(cause))  # the driver would say that it cannot connect
        return self._error_for(errno, str(error.args[1]) if len(error.args) > 1 else str(error))

    def _error_for(self, errno: int, text: str) -> LostError | StatementError:
        if errno in _NETWORK_ERRORS:
            self.abort()
            return LostError(
                self.key,
                text or "the connection is closed",
                timed_out=False,
                is_shutdown=errno == _SERVER_SHUTDOWN,
            )
        return StatementError(self.key, f"{text} [error {errno}]", errno)

    def watch(self, on_event: Callable[[], None]) -> None:
        """Call ``on_event`` once if the idle connection becomes readable, meaning it was reset or closed.

        The next operation on the connection cancels the watch.
        """
        if not self._closed:
            self.exchange.watch(on_event)

    def expiry(self, lifetime: float) -> float:
        """Return the monotonic time at which the connection reaches this age. A value of 0 means no limit."""
        return self._opened_at + lifetime if lifetime > 0 else math.inf

    def is_older(self, seconds: float) -> bool:
        return self.expiry(seconds) < time.monotonic()

    @property
    def peer_address(self) -> str:
        """Return the server's IP address, or "" if the connection has been reset."""
        with contextlib.suppress(OSError):
            return str(self._socket().getpeername()[0])
        return ""

    @property
    def uses_tls(self) -> bool:
        return isinstance(self._socket(), ssl.SSLSocket)

    @property
    def certificate_expiry(self) -> float | None:
        """The Unix time at which the server's certificate expires, if it was verified."""
        link = self._socket()
        certificate = link.getpeercert() if isinstance(link, ssl.SSLSocket) else None
        return ssl.cert_time_to_seconds(str(certificate["notAfter"])) if certificate else None

    def require_privacy(self) -> None:
        """Call this before a password is sent or read. Raises StatementError."""
        if self.tls_failure:
            raise StatementError(self.key, str(tls_failure_advice([self.key], self.tls_failure)), 0)

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def thread_id(self) -> int:
        """Return the server's connection ID, as used by KILL."""
        return int(self._driver.thread_id())

    def abort(self) -> None:
        """Close the connection immediately, even if an operation is running in a thread."""
        if self._closed:
            return
        self._closed = True
        self._release_exchange()
        with contextlib.suppress(OSError):
            self._socket().shutdown(socket.SHUT_RDWR)
        if not self._busy:
            self._close_descriptor()

    def _close_descriptor(self) -> None:
        """Close the file descriptor. No thread may be reading from it, because its number could be reused."""
        if self._released.acquire(blocking=False):
            self._driver._force_close()
            self._raw.close()

    def _socket(self) -> socket.socket:
        # With TLS, the driver wraps and thereby detaches the raw socket, and uses ``_sock`` instead.
        wrapped = self._driver._sock
        return wrapped if isinstance(wrapped, socket.socket) else self._raw

    async def close(self) -> None:
        """Close the connection, with a COM_QUIT if that can be sent at once."""
        if not (self._closed or self._busy):
            with contextlib.suppress(OSError):
                self._socket().setblocking(False)
                self._socket().send(QUIT)
        self.abort()

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _UnusableFilesError(ConnectError):
    """The server has sent its greeting, but this node's TLS files cannot be loaded."""


def _context_for(key: InstanceKey, files: TlsFiles) -> ssl.SSLContext:
    try:
        return tls_context(files)
    except OSError as error:
        text = f"the TLS files cannot be used ({', '.join(filter(None, files.paths))}: {error})"
        raise _UnusableFilesError(key, CheckOutcome.REJECTED, text, TLS_FAILED) from None


def _fetch_all(driver: Any, sql: str) -> list[list[Row]]:
    with driver.cursor() as cursor:
        cursor.execute(sql)
        results = [list(cursor.fetchall())]
        while cursor.nextset():
            results.append(list(cursor.fetchall()))
    return results
