"""Connects to a node's ``ListenSocket``. The URL is ``http+unix://`` plus the percent-encoded path."""

from __future__ import annotations

import http.client
import socket
from typing import Any
from urllib.parse import unquote

SCHEME = "http+unix"


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, encoded_path: str, **options: Any) -> None:
        super().__init__("localhost", **options)
        self._path = unquote(encoded_path)

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)
