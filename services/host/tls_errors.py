"""Keeps the failure of one TLS connection from breaking the others of its thread.

OpenSSL has one error queue per thread, and requires it to be empty before each read and write. Python does
not empty it (python/cpython#148594). After a write to a closed socket, every read in that thread that has to
wait for data would therefore fail with "Broken pipe", for as long as the process runs.
"""

from __future__ import annotations

import ssl
import threading
from collections.abc import Callable
from functools import wraps


def isolate_errors(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make the context's sockets and asyncio streams independent of the error queue, and return it."""
    context.sslsocket_class, context.sslobject_class = _Socket, IsolatedSession
    return context


class _ErrorQueue(threading.local):
    """Python cannot call ``ERR_clear_error``, but every step of a handshake does.

    This handshake waits forever for its peer's first message, so a step takes only microseconds.
    """

    def __init__(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._waiting = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)

    def clear(self) -> None:
        try:  # noqa: SIM105 - `suppress` would slow down every poll
            self._waiting.do_handshake()
        except ssl.SSLWantReadError:
            pass


_QUEUE = _ErrorQueue()


def _with_empty_queue[**P, T](operation: Callable[P, T]) -> Callable[P, T]:
    @wraps(operation)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        _QUEUE.clear()
        try:
            return operation(*args, **kwargs)
        except ssl.SSLError:  # Python has emptied the queue
            raise
        except OSError:
            _QUEUE.clear()  # for libraries that have contexts of their own
            raise

    return run


class _Socket(ssl.SSLSocket):
    """``recv``, ``recv_into`` and ``sendall`` call these methods."""

    do_handshake = _with_empty_queue(ssl.SSLSocket.do_handshake)
    read = _with_empty_queue(ssl.SSLSocket.read)
    send = _with_empty_queue(ssl.SSLSocket.send)
    write = _with_empty_queue(ssl.SSLSocket.write)
    unwrap = _with_empty_queue(ssl.SSLSocket.unwrap)


class IsolatedSession(ssl.SSLObject):
    """asyncio uses this class. Its handshake needs no help, because it never touches a socket."""

    read = _with_empty_queue(ssl.SSLObject.read)
    write = _with_empty_queue(ssl.SSLObject.write)
    unwrap = _with_empty_queue(ssl.SSLObject.unwrap)
