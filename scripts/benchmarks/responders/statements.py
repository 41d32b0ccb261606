"""Distinguish statements that only read from those that change a server."""

from __future__ import annotations

import re

_COMMENTS = rb"\s*(?:/\*.*?\*/\s*)*"
_READS = re.compile(
    _COMMENTS
    + rb"(?:SELECT|SHOW|CALL|PREPARE|EXECUTE|DEALLOCATE|DO|SET(?!\s+(?:GLOBAL|PERSIST|@@GLOBAL)))\b",
    re.IGNORECASE | re.DOTALL,
)
_CHANGES_SESSION = re.compile(_COMMENTS + rb"(?:SET|PREPARE|DEALLOCATE)\b", re.IGNORECASE | re.DOTALL)
_KILL = re.compile(_COMMENTS + rb"KILL\s+(?:CONNECTION\s+|QUERY\s+)?(\d+)\s*$", re.IGNORECASE | re.DOTALL)
_HAS_EFFECT = re.compile(rb"GET_LOCK|INTO\s+(?:OUT|DUMP)FILE", re.IGNORECASE)
_VERSIONED = re.compile(rb"/\*M?!\d*(.*?)\*/", re.DOTALL)
_LITERAL = re.compile(rb"'(?:[^'\\]|\\.|'')*'")


def is_write(text: bytes) -> bool:
    """Return whether any of the statements may change something or takes a lock."""
    bare = _VERSIONED.sub(rb" \1 ", _LITERAL.sub(b"''", text))
    return bool(_HAS_EFFECT.search(bare)) or not all(
        _READS.match(statement) for statement in bare.split(b";") if statement.strip()
    )


def killed_connection(text: bytes) -> int | None:
    """Return the connection id in a KILL statement, or None for other statements."""
    found = _KILL.match(text)
    return int(found[1]) if found else None


def changes_session(text: bytes) -> bool:
    """Return whether the statement may affect the results of later ones on its connection."""
    return bool(_CHANGES_SESSION.match(text))
