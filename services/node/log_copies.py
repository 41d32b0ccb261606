"""Copies events and audit entries as set by ``EnableSyslog``, ``AuditToSyslog`` and ``AuditLogFile``."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

from services.config import Settings
from services.model.escaping import one_line
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.store.audit import AuditStore

SYSLOG = "/dev/log"
_INFO_OF_DAEMON = 3 * 8 + 6
_SYSLOG_BYTES = 8000


class LogForwarder:
    """Writes the copies from one event loop. The ``position`` file holds the last copied audit entry's id."""

    def __init__(
        self,
        audit: AuditStore,
        settings: Callable[[], Settings],
        position: Path,
        cluster_of: Callable[[InstanceKey], str],
    ) -> None:
        self._audit, self._settings, self._position, self._cluster_of = audit, settings, position, cluster_of
        self._last: int | None = None
        self._problems: dict[str, str] = {}

    @property
    def problems(self) -> tuple[str, ...]:
        return tuple(text for key, text in self._problems.items() if getattr(self._settings(), key))

    def event(self, kind: str, message: str) -> None:
        if self._settings().EnableSyslog:
            self._send_to_syslog("EnableSyslog", f"{kind}: {message}")

    async def copy_audit(self) -> None:
        """Copy the audit entries added since the last call. Called periodically. Raises StoreError."""
        settings = self._settings()
        if not settings.AuditLogFile and not settings.AuditToSyslog:
            return
        if self._last is None:
            self._last = await asyncio.to_thread(self._read_position)
        entries = await self._audit.after(self._last)
        lines = [self._format_entry(entry) for entry in entries]
        if not lines or not await asyncio.to_thread(
            self._append, settings.AuditLogFile, lines, entries[-1].id
        ):
            return
        self._last = entries[-1].id
        for line in lines if settings.AuditToSyslog else ():
            self._send_to_syslog("AuditToSyslog", line)

    def _format_entry(self, entry: AuditEntry) -> str:
        """Format an audit entry as orchestrator does: time, type, host, port, [cluster], message."""
        at, key = entry.at.replace("T", " ").removesuffix("Z"), entry.instance
        fields = at, entry.type, key.hostname, str(key.port), f"[{self._cluster_of(key)}]", entry.message
        return "\t".join(one_line(" ".join(field.split())) for field in fields)

    def _read_position(self) -> int:
        with contextlib.suppress(OSError, ValueError):
            return int(self._position.read_text())
        return 0

    def _append(self, file: str, lines: Sequence[str], last: int) -> bool:
        """Append the lines and save the position. The file is reopened each time, to allow log rotation."""
        try:
            if file:
                descriptor = os.open(file, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o640)
                with os.fdopen(descriptor, "a", encoding="utf-8", errors="replace") as opened:
                    opened.writelines(f"{line}\n" for line in lines)
        except OSError as error:
            self._problems["AuditLogFile"] = f"AuditLogFile: {file}: {error.strerror}; make it writable"
            return False
        self._problems.pop("AuditLogFile", None)
        with contextlib.suppress(OSError):  # at worst, a restart copies some entries again
            self._position.write_text(str(last))
        return True

    def _send_to_syslog(self, key: str, text: str) -> None:
        """Send a line to syslog without blocking. The standard library's clients block on a hung daemon."""
        line = f"<{_INFO_OF_DAEMON}>orchestray: {one_line(' '.join(text.splitlines()))}".encode(
            errors="replace"
        )
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as daemon:
                daemon.sendto(line[:_SYSLOG_BYTES], socket.MSG_DONTWAIT, SYSLOG)
        except OSError as error:
            self._problems[key] = (
                f"{key}: {SYSLOG}: {error.strerror}; start a syslog daemon, or remove the key"
            )
        else:
            self._problems.pop(key, None)
