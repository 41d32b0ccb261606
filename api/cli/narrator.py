"""Prints the events of a running node in the terminal; they are polled over the API."""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from api.cli.own_node import OwnNode
from services.config import Settings

__all__ = ["Narrator"]

_WAIT_SECONDS = 20


class Narrator:
    """A daemon thread that polls; it ends with the process."""

    def __init__(self, settings: Settings, print_event: Callable[[Mapping[str, Any]], None]) -> None:
        self._node = OwnNode(settings)
        self._print_event = print_event
        self._seen = 0

    def start(self) -> None:
        threading.Thread(target=self._run, name="narrator", daemon=True).start()

    def _run(self) -> None:
        while True:
            try:
                events = self._node.get(
                    f"api/events?since={self._seen}&wait={_WAIT_SECONDS}", _WAIT_SECONDS + 5
                )
            except (OSError, ValueError, http.client.HTTPException):
                time.sleep(0.5)
                continue
            for event in events:
                self._seen = event["Seq"]
                self._print_event(event)
            time.sleep(0.05)
