"""Quotes strings like Go's ``%q``, the format in which orchestrator returns MySQL error messages."""

from __future__ import annotations

import re


def quote(text: str) -> str:
    """Return the text as an ASCII-only Go string literal. An empty string stays empty."""
    return f'"{"".join(map(_escape, text))}"' if text else ""


def unquote(text: str) -> str:
    """Reverse `quote`. Text that is not a quoted literal is returned unchanged."""
    if len(text) < 2 or not (text.startswith('"') and text.endswith('"')):
        return text
    return _ESCAPE.sub(_unescape, text[1:-1])


_SHORT_ESCAPES = {
    "\a": r"\a",
    "\b": r"\b",
    "\f": r"\f",
    "\n": r"\n",
    "\r": r"\r",
    "\t": r"\t",
    "\v": r"\v",
    '"': r"\"",
    "\\": r"\\",
}
_LONG_ESCAPES = {escape[1]: char for char, escape in _SHORT_ESCAPES.items()}
_ESCAPE = re.compile(
    r"\\(?:([abfnrtv\"\\])|x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U(00(?:0[0-9a-fA-F]|10)[0-9a-fA-F]{4}))"
)


def _escape(char: str) -> str:
    code = ord(char)
    if char in _SHORT_ESCAPES:
        return _SHORT_ESCAPES[char]
    if 0x20 <= code < 0x7F:
        return char
    if code < 0x80:
        return f"\\x{code:02x}"
    if 0xDC80 <= code <= 0xDCFF:  # a byte that was not UTF-8 (surrogateescape)
        return f"\\x{code - 0xDC00:02x}"
    if 0xD800 <= code <= 0xDFFF:
        return "\\ufffd"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def _unescape(match: re.Match[str]) -> str:
    short, byte, *wide = match.groups()
    if short:
        return _LONG_ESCAPES[short]
    if byte:
        code = int(byte, 16)
        return chr(code) if code < 0x80 else chr(0xDC00 + code)
    return chr(int(wide[0] or wide[1], 16))
