"""Removes passwords from the statements that replication errors quote."""

from __future__ import annotations

import re

_SECRET = re.compile(r"\b(IDENTIFIED|\w*PASSWORD)\b.*", re.IGNORECASE | re.DOTALL)


def without_passwords(error: str) -> str:
    """Cut the quoted statement where a password may follow."""
    head, mark, query = error.partition("Query: ")
    return head + mark + _SECRET.sub(r"\1 …", query) if query else error
