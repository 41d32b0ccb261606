"""Formats the output of ``orchestray serve`` as plain text, or as JSON for log collectors."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from services.config import Settings
from services.model.escaping import one_line


class Output:
    """Prints log lines. The format is plain text until the settings have been applied."""

    def __init__(self) -> None:
        self._as_json = self._is_debug = False

    def follow(self, settings: Settings) -> None:
        """Choose plain text or JSON according to ``LogFormat``, and the level according to ``Debug``."""
        self._is_debug = settings.Debug
        wanted = settings.LogFormat
        self._as_json = wanted == "json" or (wanted == "auto" and not sys.stdout.isatty())

    def say(self, text: str) -> None:
        """Print a message from the ``serve`` process itself."""
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self._print({"at": now, "kind": "serve", "message": text}, text)

    def event(self, event: Mapping[str, Any]) -> None:
        """Print an event from ``/api/events``."""
        at, kind, message = event["At"], event["Kind"], event["Message"]
        if kind == "debug" and not self._is_debug:
            return
        line = {"at": at, "kind": kind, "message": message}
        key = event.get("Instance") or {}
        if key.get("Hostname"):
            line["instance"] = f"{key['Hostname']}:{key['Port']}"
        line |= {name.lower(): event[name] for name in ("Cluster", "Recovery") if event.get(name)}
        self._print(line, f"{at[11:19]} {kind:<10} {one_line(message)}")

    def _print(self, line: Mapping[str, str], text: str) -> None:
        # One write, because two threads print.
        sys.stdout.write(f"{json.dumps(line, ensure_ascii=False) if self._as_json else text}\n")
        sys.stdout.flush()
