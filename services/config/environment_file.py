"""Reads a file of ``NAME=value`` lines, as used by systemd's ``EnvironmentFile=`` or Docker's ``--env-file``.

The syntax is systemd's, with one value per line. Unlike the environment of a running process, the file can
provide new values at a reload.
"""

from __future__ import annotations

import re
from pathlib import Path

from services.config.errors import ConfigurationError
from services.config.files import read_text

_LINE = re.compile(r"\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*=(.*)")
_SINGLE = re.compile(r"'([^']*)'")
_DOUBLE = re.compile(r'"((?:[^"\\]|\\.)*)"')


def read_environment(path: Path) -> dict[str, str]:
    """Return the variables in the file. Raises ConfigurationError, which never quotes a line."""
    variables = {}
    for number, line in enumerate(read_text(path).split("\n"), 1):
        match = _LINE.fullmatch(line.rstrip("\r"))
        if match is None:
            continue  # a comment, an empty line, or a line that systemd also ignores
        value = _unquote(match[2].strip())
        if value is None:
            problem = f"line {number}: the value of {match[1]} has no closing quote, or has text after it"
            raise ConfigurationError([f"{path}: {problem}; write it in one pair of quotes"])
        variables[match[1]] = value
    return variables


def _unquote(text: str) -> str | None:
    if text.startswith("'"):
        single = _SINGLE.fullmatch(text)
        return single[1] if single else None
    if text.startswith('"'):
        double = _DOUBLE.fullmatch(text)
        return re.sub(r'\\(["\\`$])', r"\1", double[1]) if double else None
    return re.sub(r"\\(.)", r"\1", text)
