"""Read the web page's event stream (``GET /api/v2/stream``) in a thread, as a browser does."""

from __future__ import annotations

import http.client
import json
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from tests.support.waiting import MARGIN, wait_until


class EventStream:
    """Reads events until either side closes. ``events`` lists the kind, data and arrival time of each."""

    def __init__(
        self, port: int, path: str = "/api/v2/stream", headers: Mapping[str, str] | None = None
    ) -> None:
        self.events: list[tuple[str, Any, float]] = []
        self.last_id = ""
        self.has_ended, self.ended_by = False, ""
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30 * MARGIN)
        self._connection.request("GET", path, headers={"Accept": "text/event-stream", **(headers or {})})
        self._reply = self._connection.getresponse()
        assert self._reply.status == 200, self._reply.read()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        fields: dict[str, str] = {}
        try:
            while line := self._reply.readline():
                name, colon, value = line.decode().rstrip("\n").partition(": ")
                if colon:
                    fields[name] = value
                elif fields:
                    self.last_id = fields.get("id", self.last_id)
                    if "event" in fields:
                        self.events.append((fields["event"], json.loads(fields["data"]), time.monotonic()))
                    fields = {}
        except (OSError, ValueError, http.client.HTTPException, AttributeError) as error:
            self.ended_by = repr(error)
        self.has_ended = True

    def of(self, kind: str) -> list[Any]:
        return [data for name, data, _ in self.events if name == kind]

    def wait(self, kind: str, fits: Callable[[Any], bool], timeout_seconds: float = 30) -> Any:
        """Wait for the first event of this kind whose data satisfies ``fits``, and return the data."""
        return wait_until(
            lambda: next((data for data in self.of(kind) if fits(data)), None),
            timeout_seconds,
            lambda: (
                self.has_ended,
                self.ended_by,
                [(name, str(data)[:300]) for name, data, _ in self.events[-5:]],
            ),
        )

    def close(self) -> None:
        with suppress(OSError):
            if self._connection.sock is not None:
                self._connection.sock.shutdown(socket.SHUT_RDWR)  # wakes the reader
        self._thread.join(5)
        self._reply.close()
        self._connection.close()
