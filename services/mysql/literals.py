"""Builds string literals for statements that do not accept expressions. Unsafe names are rejected."""

from __future__ import annotations

import re

_HOST = re.compile(r"[A-Za-z0-9_.:%-]{1,255}")


def is_quotable(text: str) -> bool:
    """Return whether the text can be enclosed in single quotes without escaping."""
    return not any(character in text for character in "'\\\0\n")


def quoted_host(host: str) -> str:
    """Quote a host name. Raises ValueError if it contains invalid characters."""
    if not _HOST.fullmatch(host):
        raise ValueError(f"{host!r} is not a host name")
    return f"'{host}'"


def quoted_file(name: str) -> str:
    """Quote a log file name. Raises ValueError if it cannot be quoted safely."""
    if not name or not is_quotable(name):
        raise ValueError(f"{name!r} is not a valid log file name")
    return f"'{name}'"


def quoted_text(text: str) -> str:
    """Escape and quote any text. This relies on the ``sql_mode`` that ``session_state`` sets."""
    escaped = text.replace("\\", "\\\\").replace("'", "''").replace("\0", "\\0")
    return f"'{escaped}'"
