"""Tells systemd that the node is ready, for a unit with ``Type=notify``."""

from __future__ import annotations

import os
import socket


class ServiceManager:
    """Does nothing unless the service manager has set ``NOTIFY_SOCKET``, which no child process inherits."""

    def __init__(self) -> None:
        self._address = os.environ.pop("NOTIFY_SOCKET", "")

    def notify_ready(self) -> None:
        """Report that the start is complete. Raises OSError."""
        if not self._address:
            return
        address = f"\0{self._address[1:]}" if self._address.startswith("@") else self._address
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.settimeout(5.0)
            channel.sendto(b"READY=1", address)
