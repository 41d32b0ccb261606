"""Tells statements that only read from those that change a server."""

from __future__ import annotations

import re

__all__ = ["changes", "killed", "shapes_session"]

_COMMENTS = rb"\s*(?:/\*.*?\*/\s*)*"
_READS = re.compile(
    _COMMENTS
    + rb"(?:SELECT|SHOW|CALL|PREPARE|EXECUTE|DEALLOCATE|DO|SET(?!\s+(?:GLOBAL|PERSIST|@@GLOBAL)))\b",
    re.IGNORECASE | re.DOTALL,
)
_SHAPES = re.compile(_COMMENTS + rb"(?:SET|PREPARE|DEALLOCATE)\b", re.IGNORECASE | re.DOTALL)
_KILL = re.compile(_COMMENTS + rb"KILL\s+(?:CONNECTION\s+|QUERY\s+)?(\d+)\s*$", re.IGNORECASE | re.DOTALL)
_HAS_EFFECT = re.compile(rb"GET_LOCK|INTO\s+(?:OUT|DUMP)FILE", re.IGNORECASE)
_VERSIONED = re.compile(rb"/\*M?!\d*(.*?)\*/", re.DOTALL)
_LITERAL = re.compile(rb"'(?:[^'\\]|\\.|'')*'")


def changes(text: bytes) -> bool:
    """Whether any of the statements may change something, or takes a lock."""
    bare = _VERSIONED.sub(rb" \1 ", _LITERAL.sub(b"''", text))
    return bool(_HAS_EFFECT.search(bare)) or not all(
        _READS.match(each) for each in bare.split(b";") if each.strip()
    )


def killed(text: bytes) -> int | None:
    """The connection that a KILL ends."""
    found = _KILL.match(text)
    return int(found[1]) if found else None


def shapes_session(text: bytes) -> bool:
    """Whether later statements of the connection may return something else after this one."""
    return bool(_SHAPES.match(text))
