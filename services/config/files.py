"""Reads configuration files as strict JSON of limited size, and reports errors with their position.

A byte order mark determines the encoding. The default is UTF-8.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections import Counter
from pathlib import Path
from typing import Any, NoReturn

from services.config.errors import ConfigurationError

MAX_FILE_BYTES = 8 * 1024 * 1024
_MAX_DIGITS = 400
_CONSTANT = r'"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)'


class JsonObject(dict[str, Any]):
    """A JSON object that also keeps its pairs as written, and a list of duplicate names."""

    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = tuple(pairs)
        counts = Counter(name for name, _ in pairs)
        self.repeated = tuple(name for name, count in counts.items() if count > 1)


class _ConstantError(ValueError):
    """The file contains NaN or Infinity, which Python accepts but JSON does not allow."""


def read_text(path: Path) -> str:
    """Read a regular file of at most MAX_FILE_BYTES as text. Raises ConfigurationError.

    A named pipe is rejected without blocking.
    """
    text, warnings = _decode(path, _read_file(path))
    if warnings:
        raise ConfigurationError(warnings)
    return text


def read_json_object(path: Path) -> tuple[JsonObject, list[str]]:
    """Return the file's JSON object, and warnings for flaws that orchestrator tolerates.

    Raises ConfigurationError.
    """
    text, warnings = _decode(path, _read_file(path))
    begin = len(text) - len(text.lstrip())
    if begin == len(text):
        raise ConfigurationError([f"{path}: is empty; write a JSON object, at least {{}}"])
    try:
        # A decoder error contains the whole text, including secrets, so it must not be chained.
        value, end = _DECODER.raw_decode(text, begin)
        if rest := text[end:].lstrip():
            warning = "the text after the closing brace is ignored: a file is one JSON object; remove it"
            warnings.append(_location(path, text, len(text) - len(rest)) + warning)
        if isinstance(value, JsonObject):
            return value, warnings
        problem = f"{path}: is not a JSON object; it must begin with {{ and end with }}"
    except json.JSONDecodeError as error:
        problem = _location(path, text, error.pos) + _describe_syntax_error(text, error)
    except _ConstantError:
        at = next((match.start() for match in re.finditer(_CONSTANT, text) if match[1]), 0)
        problem = _location(path, text, at) + "NaN and Infinity are not valid JSON; write a number"
    except RecursionError:
        problem = f"{path}: is nested too deeply; the configuration is one flat JSON object"
    raise ConfigurationError([problem])


def _read_file(path: Path) -> bytes:
    try:
        return _read_bytes(path)
    except (OSError, ValueError) as error:  # ValueError: a NUL in the path
        reason = getattr(error, "strerror", None) or str(error)
        fix = "create it or correct the path" if isinstance(error, FileNotFoundError) else "make it readable"
    raise ConfigurationError([f"{path}: cannot be read: {reason}; {fix}"])


def _read_bytes(path: Path) -> bytes:
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        mode = os.fstat(descriptor).st_mode
        if stat.S_ISDIR(mode):
            raise ConfigurationError([f"{path}: is a directory; specify a file"])
        if not stat.S_ISREG(mode):
            raise ConfigurationError([f"{path}: is not a regular file, so a reload could not read it again"])
        content = bytearray()
        while len(content) <= MAX_FILE_BYTES:
            piece = os.read(descriptor, MAX_FILE_BYTES + 1 - len(content))
            if not piece:
                return bytes(content)
            content += piece
    finally:
        os.close(descriptor)
    raise ConfigurationError([f"{path}: is larger than {MAX_FILE_BYTES} bytes; is it the right file?"])


def _decode(path: Path, content: bytes) -> tuple[str, list[str]]:
    """Return the decoded text, and a warning with the line number if the encoding is invalid."""
    text = content.decode(json.detect_encoding(content), "replace")
    valid, damage, _ = text.partition("\N{REPLACEMENT CHARACTER}")
    line = valid.count("\n") + 1
    return text, [f"{path}: line {line}: is not UTF-8; save the file as UTF-8"] if damage else []


def _parse_int(digits: str) -> int:
    return int(digits[:_MAX_DIGITS])  # a longer number is slow to parse, and out of range even when truncated


def _reject_constant(name: str) -> NoReturn:
    raise _ConstantError(name)


_DECODER = json.JSONDecoder(
    object_pairs_hook=JsonObject, parse_int=_parse_int, parse_constant=_reject_constant
)


def _location(path: Path, text: str, position: int) -> str:
    line = text.count("\n", 0, position) + 1
    column = position - text.rfind("\n", 0, position)
    return f"{path}: line {line}, column {column}: "


def _describe_syntax_error(text: str, error: json.JSONDecodeError) -> str:
    """Return a hint for a common syntax error, or else the decoder's message."""
    after = text[error.pos :].lstrip()
    if after.startswith(",") and after[1:].lstrip().startswith(("}", "]")):
        return "trailing comma before the closing bracket; remove it"
    if after.startswith(("//", "/*", "#")):
        return "JSON does not allow comments; remove the comment"
    if after.startswith("'"):
        return "JSON does not allow single quotes; use double quotes"
    if not after:
        return f"the file ends too early ({error.msg})"
    return f"is not valid JSON: {error.msg}"
