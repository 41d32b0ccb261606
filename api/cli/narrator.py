"""Polls the API of a running node for events, and prints them in the terminal."""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from api.cli.own_node import LocalNodeClient
from services.config import Settings

__all__ = ["EventPoller"]

_WAIT_SECONDS = 20


class EventPoller:
    """Polls for events in a daemon thread, which runs until the process exits."""

    def __init__(self, settings: Settings, print_event: Callable[[Mapping[str, Any]], None]) -> None:
        self._node = LocalNodeClient(settings)
        self._print_event = print_event
        self._last_seq = 0

    def start(self) -> None:
        threading.Thread(target=self._run, name="narrator", daemon=True).start()

    def _run(self) -> None:
        while True:
            try:
                events = self._node.get(
                    f"api/events?since={self._last_seq}&wait={_WAIT_SECONDS}", _WAIT_SECONDS + 5
                )
            except (OSError, ValueError, http.client.HTTPException):
                time.sleep(0.5)
                continue
            for event in events:
                self._last_seq = event["Seq"]
                self._print_event(event)
            time.sleep(0.05)
