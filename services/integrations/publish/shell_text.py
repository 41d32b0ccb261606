r"""Fills in the placeholders of a shell command so that no value is ever executed as code.

A value that contains only safe characters is inserted literally, as in orchestrator. Any other value is
replaced by a reference to the environment variable that holds it. The shell does not parse expanded variables
again, so even if this module misjudges the quoting, a malicious value is garbled but not executed.

    position of {x}          becomes
    unquoted                 "${ORC_X}"
    in double quotes         ${ORC_X}
    in single quotes         '"${ORC_X}"'
    in ${…} or a heredoc     ${ORC_X}

A reference is not safe in arithmetic, in code that another program executes (``sh -c '…'``, ``ssh host '…'``,
``eval``, ``mysql -e``), or if the interpreter is not a POSIX shell. In those cases the value is rejected and
the hook does not run.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from enum import Enum
from pathlib import PurePath

from services.config.hook_commands import PLACEHOLDER, PLACEHOLDERS

_HARMLESS = re.compile(r"[A-Za-z0-9_.,:/@%+-]*")
_HARMLESS_WITH_SPACES = re.compile(r"[A-Za-z0-9_.,:/@%+ -]*")
_POSIX_SHELLS = frozenset({"sh", "bash", "dash", "ash", "ksh", "ksh93", "mksh", "zsh", "busybox"})
_PROGRAM_TEXT = re.compile(
    r"""\b(?:ba|da|a|k|mk|z)?sh\s+(?:-\S+\s+)*-\w*c\b        # sh -c '…'
      | \|\s*(?:\S*/)?(?:(?:ba|da|a|k|mk|z)?sh|at|batch|parallel)\b  # … | sh
      | \b(?:ssh|eval|trap|watch|awk|gawk|mawk|sed|jq)\s
      | \bsu\s.*\s-c\b
      | \b(?:python[\d.]*|perl|ruby|node|php|lua)\s+(?:-\S+\s+)*-\w*[cer]\b
      | \b(?:mysql|mariadb|psql|sqlite3)\s
    """,
    re.VERBOSE,
)
_ARITHMETIC = re.compile(r"\(\(|\$\[|\b(?:let|declare|typeset)\s|\s-(?:eq|ne|lt|le|gt|ge)\s")


class UnsafeValueError(ValueError):
    """A value cannot be substituted safely. The message names the placeholder and suggests a fix."""


class _Quoting(Enum):
    BARE = "bare"
    SINGLE = "single quotes"
    DOUBLE = "double quotes"
    OTHER = "other"  # ${…}, $'…', a heredoc


def substitute_placeholders(command: str, variables: Mapping[str, str], interpreter: str = "bash") -> str:
    """Substitute the placeholders in a command, leaving those without a value unchanged.

    The result must be run with ``variables`` in its environment. Raise UnsafeValueError for an unsafe value.
    """
    refused = _unsafe_context(command, interpreter)
    parts, end = [], 0
    for start, stop, name, where in _placeholders(command):
        variable = PLACEHOLDERS[name]
        value = variables.get(variable)
        if value is None:
            continue
        parts += [command[end:start], _substitution(name, variable, value, where, refused)]
        end = stop
    return "".join([*parts, command[end:]])


def _substitution(name: str, variable: str, value: str, where: _Quoting, refused: str) -> str:
    if _HARMLESS.fullmatch(value) or (refused and _HARMLESS_WITH_SPACES.fullmatch(value)):
        return value
    if refused:
        raise UnsafeValueError(
            f"the value of {{{name}}} has characters that cannot be quoted {refused}; use the environment "
            f"variable {variable} in a script instead"
        )
    reference = f"${{{variable}}}"
    return {_Quoting.BARE: f'"{reference}"', _Quoting.SINGLE: f"'\"{reference}\"'"}.get(where, reference)


def _unsafe_context(command: str, interpreter: str) -> str:
    if PurePath(interpreter).name not in _POSIX_SHELLS:
        return f"for {interpreter}"
    if _PROGRAM_TEXT.search(command):
        return "in code that another program executes"
    if _ARITHMETIC.search(command):
        return "in an arithmetic expression"
    return ""


def _placeholders(command: str) -> Iterator[tuple[int, int, str, _Quoting]]:
    """Yield the start, end, name and quoting context of each placeholder."""
    # A stack of the open quotes and brackets, innermost last, each with its closing delimiter.
    nested: list[tuple[_Quoting, str]] = [(_Quoting.BARE, "")]
    at = 0
    while at < len(command):
        where, closing = nested[-1]
        if closing and command.startswith(closing, at):
            nested.pop()
            at += len(closing)
            continue
        if where is _Quoting.BARE and command[at] == "#" and (at == 0 or command[at - 1] in _BEFORE_COMMENT):
            at = (command.find("\n", at) + 1) or len(command)
            continue
        match = PLACEHOLDER.match(command, at)
        if match:
            yield match.start(), match.end(), match[1], where
            at = match.end()
            continue
        step, opened = _scan_token(command, at, where)
        if opened is not None:
            nested.append(opened)
        at += step


_BEFORE_COMMENT = " \t\n;&|("
_OPENINGS = (
    ("$((", _Quoting.OTHER, "))"),
    ("$(", _Quoting.BARE, ")"),
    ("${", _Quoting.OTHER, "}"),
    ("`", _Quoting.BARE, "`"),
    ("$'", _Quoting.OTHER, "'"),
    ('$"', _Quoting.DOUBLE, '"'),
    ("'", _Quoting.SINGLE, "'"),
    ('"', _Quoting.DOUBLE, '"'),
    ("<<<", _Quoting.BARE, ""),
    ("<<", _Quoting.OTHER, "\0"),
    ("(", _Quoting.BARE, ")"),
)
_OPENINGS_WITHIN = {_Quoting.DOUBLE: {"$((", "$(", "${", "`"}, _Quoting.OTHER: {"${"}}


def _scan_token(command: str, at: int, where: _Quoting) -> tuple[int, tuple[_Quoting, str] | None]:
    """Return the number of characters to skip, and the quote or bracket that opens at this position."""
    if where is _Quoting.SINGLE:
        return 1, None
    if command[at] == "\\":
        return 2, None
    for text, inner, closing in _OPENINGS:
        if not command.startswith(text, at):
            continue
        opens = where is _Quoting.BARE or text in _OPENINGS_WITHIN[where]
        return len(text), (inner, closing) if opens and closing else None
    return 1, None
