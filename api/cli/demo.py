"""Summarizes a failover in the sandbox, and suggests what to try next."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Mapping
from typing import Any

from api.cli.own_node import ask_own_node
from services.config import Settings
from services.model.keys import InstanceKey

_QUIET_SECONDS = 1.5
_LOSSLESS_SECONDS = 20.0
_REPLY_SECONDS = 2.0


class DemoSummary:
    """Builds a summary of each sandbox failover. ``event`` is called from the event polling thread."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._url = settings, settings.own_url
        self._due: float | None = None
        self._summarized_uids: set[str] = set()

    def await_lossless(self, master: InstanceKey, stop: threading.Event) -> bool:
        """Wait until the policy has made a failover lossless, and return whether it has."""
        deadline = time.monotonic() + _LOSSLESS_SECONDS
        while time.monotonic() < deadline and not stop.wait(0.2):
            with contextlib.suppress(OSError, ValueError):
                loss = ask_own_node(self._settings, f"api/v2/clusters/{master}/rehearsal", _REPLY_SECONDS)[
                    "Loss"
                ]
                if loss and loss["IsLossless"]:
                    return True
        return False

    def event(self, event: Mapping[str, Any]) -> None:
        if self._due is not None or event["Kind"] == "recovery":
            self._due = time.monotonic() + _QUIET_SECONDS

    def lines(self) -> list[str]:
        """Return the summary of a new failover, only once, and only after the events have stopped."""
        if self._due is None or time.monotonic() < self._due:
            return []
        self._due = None
        with contextlib.suppress(OSError, ValueError):
            for last in ask_own_node(self._settings, "api/v2/recoveries", _REPLY_SECONDS)["Recoveries"][:1]:
                if last["NoWritesMs"] is not None and last["UID"] not in self._summarized_uids:
                    self._summarized_uids.add(last["UID"])
                    return self._summary(last)
        return []

    def _summary(self, recovery: Mapping[str, Any]) -> list[str]:
        return [
            f"Summary: {recovery['Sentence']} No writes for {recovery['NoWritesMs'] / 1000:.2f} s. "
            f"Transactions lost: {recovery['Lost'].lower()}.",
            f"  see each step:        {self._url}/web/recovery/{recovery['UID']}",
            "  check your servers:   orchestray check --config FILE",
        ]
