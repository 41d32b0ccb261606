"""Escapes control characters, so that a user's text can neither forge a line nor control a terminal."""

from __future__ import annotations

import re

_CONTROLS = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029]")
_GTID_BREAK = re.compile(r",\n(?=[0-9a-f]{8}-)")  # as MySQL prints a set


def one_line(text: str) -> str:
    return _CONTROLS.sub(lambda match: match[0].encode("unicode_escape").decode(), _GTID_BREAK.sub(",", text))
