"""One connection to one server. Every operation on it has a time limit.

PyMySQL blocks, and its time-outs apply to each ``recv``: a server that sends a byte now and then would block
it forever. So sockets are connected on the event loop (``server_socket``), and PyMySQL runs in the threads of
a pool. When the time is up, the socket is shut down, which makes the thread return at once, and the
connection is closed. What is sent all the time, polls and pings, needs no thread (``exchange``).

A ``timeout`` is the time allowed to the server: the measured network round trips are added to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar, TypeVar

import pymysql
from pymysql.constants import CLIENT
from pymysql.cursors import DictCursor

from services.host import round_trips
from services.host.tls_files import current_context
from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.errors import ConnectError, LostError, StatementError, connect_outcome
from services.mysql.exchange import Exchange, NoReplyError
from services.mysql.server_socket import (
    SERVER_THREADS,
    Threads,
    await_greeting,
    connected_socket,
    ignore_outcome,
    os_error_text,
)
from services.mysql.text_protocol import PING, ErrorReply, MalformedError, Result, query_packet

__all__ = ["Connection", "Login", "Row", "TlsFiles", "tls_context"]

Row = dict[str, Any]
T = TypeVar("T")

_GREETING_ROUND_TRIPS = 2
_AUTHENTICATION_ROUND_TRIPS = 6  # TLS, a change of the plugin, a key exchange, session settings
_REFUSED_LOGIN_ROUND_TRIPS = 6
_STATEMENT_ROUND_TRIPS = 2  # a long reply takes a second one
_requires_tls: set[InstanceKey] = set()
"""Distant servers that refused a login without TLS: skipping that attempt saves its round trips."""
_SECURE_TRANSPORT_REQUIRED = 3159
_ACCESS_DENIED = 1045
"""Also returned for an account with REQUIRE SSL, whatever the password."""
_NETWORK_ERRORS = frozenset({0, 1053, 1927, 2002, 2003, 2006, 2013, 2014, 2055, 3169, 4031})
"""The driver's own errors, and those with which a server ends a session (shutdown, kill, time-out)."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The files for TLS to servers, as paths; empty if there is none."""

    ca: str = ""
    certificate: str = ""
    private_key: str = ""
    verify: bool = True


@dataclass(frozen=True, slots=True)
class Login:
    """How to log in to topology servers. It is sent between processes, so it has no SSL context."""

    user: str
    password: str = field(repr=False)
    tls: TlsFiles | None = None
    tls_always: bool = False
    """False: use TLS only if the server requires it, for all accounts (3159) or for this one (1045)."""
    observes_only: bool = False
    """No acting session can be opened with it."""


def tls_context(files: TlsFiles) -> ssl.SSLContext:
    """A context for connections to servers. Raises OSError or ssl.SSLError for unusable files."""
    return current_context(
        files, (files.ca, files.certificate, files.private_key), lambda: _new_context(files)
    )


def _new_context(files: TlsFiles) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=files.ca or None)
    # A server's automatically generated certificate names no host and fails the strict check.
    context.verify_flags &= ~getattr(ssl, "VERIFY_X509_STRICT", ssl.VerifyFlags(0))
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED if files.verify and files.ca else ssl.CERT_NONE
    if files.certificate:
        context.load_cert_chain(files.certificate, files.private_key or None)
    return context


class Connection:
    """A logged-in connection. Not for concurrent use: one operation at a time."""

    threads: ClassVar[Threads] = SERVER_THREADS

    def __init__(self, key: InstanceKey, raw: socket.socket, driver: Any) -> None:
        self.key = key
        self._raw = raw
        self._driver = driver
        self._exchange: Exchange | None = None  # while the socket is the event loop's, not a thread's
        self._closed = False
        self._busy = False
        self._opened_at = time.monotonic()
        self._released = threading.Lock()  # taken once, by the thread that closes the descriptor

    @classmethod
    async def open(
        cls, key: InstanceKey, login: Login, *, timeout: float, greeted: Callable[[], None] = lambda: None
    ) -> Connection:
        """Resolve the name, connect and log in within ``timeout`` seconds in total.

        ``greeted`` is called at the server's greeting, several round trips earlier. Raises ConnectError.
        """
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
                if error.outcome.is_unanswered or error.outcome is CheckOutcome.REFUSED:
                    raise
                _requires_tls.discard(key)
        try:
            return await attempt(None)
        except ConnectError as error:
            if error.errno not in (_SECURE_TRANSPORT_REQUIRED, _ACCESS_DENIED):
                raise
            try:
                connection = await attempt(login.tls)
            except (ConnectError, OSError):
                if error.errno == _ACCESS_DENIED:  # the server did answer, so the first error counts
                    raise error from None
                raise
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
    ) -> Connection:
        loop = asyncio.get_running_loop()
        raw = await connected_socket(key, deadline, timeout, cls.threads)
        try:
            deadline += round_trips.allowance(_GREETING_ROUND_TRIPS, key.hostname)
            await await_greeting(key, raw, deadline, timeout)
            greeted()
            deadline += round_trips.allowance(_AUTHENTICATION_ROUND_TRIPS, key.hostname)
            options: dict[str, Any] = {"ssl": tls_context(tls)} if tls else {"ssl_disabled": True}
            driver = pymysql.connections.Connection(
                host=key.hostname,
                port=key.port,
                user=login.user,
                password=login.password,
                charset="utf8mb4",
                cursorclass=DictCursor,
                autocommit=True,
                client_flag=CLIENT.MULTI_STATEMENTS,
                program_name="orchestray",
                defer_connect=True,
                **options,
            )
            connection = cls(key, raw, driver)
            remaining = max(0.001, deadline - loop.time())
            # PyMySQL sets the socket's mode; connect() takes a socket that is connected already.
            await connection._run(partial(driver.connect, raw), remaining)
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

    async def query(self, sql: str, *, timeout: float) -> list[list[Row]]:
        """Run one text of one or more statements; a list of rows per statement.

        Raises StatementError (the remaining statements of the text were not run) or LostError.
        """
        return await self._run(partial(_fetch_all, self._driver, sql), timeout)

    async def query_texts(
        self, sql: str, *, timeout: float, known: Sequence[Result | None] = ()
    ) -> list[Result]:
        """As ``query``, at less cost, and every value is a text. For what is queried again and again.

        ``known`` are earlier results of the statements: those that are the same are returned as they are.
        """
        return await self._exchanged(query_packet(sql), timeout, known)

    async def stream(
        self, command: int, payload: bytes, consume: Callable[[bytes], bool], *, timeout: float
    ) -> None:
        """Send a command, and pass each packet to ``consume`` in a thread, until EOF or it returns False."""

        def work() -> None:
            self._driver._execute_command(command, payload)
            while not (packet := self._driver._read_packet()).is_eof_packet() and consume(
                packet.get_all_data()
            ):
                pass

        await self._run(work, timeout)

    async def ping(self, *, timeout: float) -> None:
        """COM_PING. Raises LostError."""
        await self._exchanged(PING, timeout)

    async def _exchanged(
        self, packet: bytes, timeout: float, known: Sequence[Result | None] = ()
    ) -> list[Result]:
        if self._closed:
            raise LostError(self.key, "the connection is closed", timed_out=False)
        try:
            return await self._in_loop().run(packet, timeout=self._limit(timeout), known=known)
        except ErrorReply as refusal:
            raise self._refused(refusal.errno, refusal.text) from None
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

    def _limit(self, timeout: float) -> float:
        return timeout + round_trips.allowance(_STATEMENT_ROUND_TRIPS, self.key.hostname)

    def _in_loop(self) -> Exchange:
        if self._exchange is None:
            used = self._socket()
            used.setblocking(False)
            self._exchange = Exchange(used)
        return self._exchange

    def _leave_loop(self) -> None:
        if self._exchange is not None:
            self._exchange.release()
            self._exchange = None

    async def _run(self, work: Callable[[], T], timeout: float) -> T:
        if self._exchange is not None:
            self._leave_loop()
            with contextlib.suppress(OSError):  # it was closed: the driver will notice
                self._socket().setblocking(True)
        self._busy = True
        future = asyncio.get_running_loop().run_in_executor(self.threads.driver, self._in_thread, work)
        future.add_done_callback(ignore_outcome)
        try:
            done, _ = await asyncio.wait({future}, timeout=self._limit(timeout))
        except asyncio.CancelledError:
            self.abort()
            raise
        if not done:
            self.abort()
            raise LostError(self.key, f"no response within {timeout:g} s", timed_out=True)
        try:
            return future.result()
        except pymysql.err.MySQLError as error:
            raise self._translated(error) from None
        except (OSError, ssl.SSLError) as error:
            self.abort()
            raise LostError(self.key, os_error_text(error), timed_out=False) from None
        except Exception as error:
            # The driver asserts and unpacks what a server sends: malformed packets can raise any exception.
            self.abort()
            if "package is required" in str(
                error
            ):  # by the plugin of the account; the driver has no class for it
                text = f"{error}: reinstall orchestray's dependencies"
                raise ConnectError(self.key, CheckOutcome.DENIED, text) from None
            text = f"the server's packets are malformed ({type(error).__name__})"
            raise ConnectError(self.key, CheckOutcome.NOT_MYSQL, text) from None

    def _in_thread(self, work: Callable[[], T]) -> T:
        try:
            return work()
        finally:
            self._busy = False
            if self._closed:
                self._release()

    def _translated(self, error: pymysql.err.MySQLError) -> LostError | StatementError:
        errno = error.args[0] if error.args and isinstance(error.args[0], int) else 0
        return self._refused(errno, str(error.args[1]) if len(error.args) > 1 else str(error))

    def _refused(self, errno: int, text: str) -> LostError | StatementError:
        if errno in _NETWORK_ERRORS:
            self.abort()
            return LostError(self.key, text or "the connection is closed", timed_out=False)
        return StatementError(self.key, f"{text} [error {errno}]", errno)

    def watch(self, on_event: Callable[[], None]) -> None:
        """Call ``on_event`` once when the idle connection turns readable: it was reset or closed.

        The watch ends with the event, and with the next operation.
        """
        if not self._closed:
            self._in_loop().watch(on_event)

    def is_older(self, seconds: float) -> bool:
        """Whether the connection is older than a lifetime in seconds; 0 means no lifetime."""
        return 0 < seconds < time.monotonic() - self._opened_at

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def thread_id(self) -> int:
        """The server's number of this session, as KILL takes it."""
        return int(self._driver.thread_id())

    def abort(self) -> None:
        """Close at once, even while an operation is running in a thread."""
        if self._closed:
            return
        self._closed = True
        self._leave_loop()
        with contextlib.suppress(OSError):
            self._socket().shutdown(socket.SHUT_RDWR)
        if not self._busy:
            self._release()

    def _release(self) -> None:
        """Close the descriptor. Not while a thread reads from it, because its number could be reused."""
        if self._released.acquire(blocking=False):
            self._driver._force_close()
            self._raw.close()

    def _socket(self) -> socket.socket:
        # Under TLS the driver wraps our socket, which detaches it; ``_sock`` is the one in use then.
        wrapped = self._driver._sock
        return wrapped if isinstance(wrapped, socket.socket) else self._raw

    async def close(self) -> None:
        """Send COM_QUIT if the server accepts it quickly, then close."""
        if not self._closed:
            with contextlib.suppress(LostError, StatementError, ConnectError):
                await self._run(self._driver.close, 0.2)
            self.abort()


def _fetch_all(driver: Any, sql: str) -> list[list[Row]]:
    with driver.cursor() as cursor:
        cursor.execute(sql)
        results = [list(cursor.fetchall())]
        while cursor.nextset():
            results.append(list(cursor.fetchall()))
    return results
