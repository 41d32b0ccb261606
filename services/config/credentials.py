r"""Credentials files: user and password under ``[client]``, read as MySQL's programs read option files.

``#`` outside quotes begins a comment, and so does ``;`` at the start of a line. Matching quotes around a
value are removed, and ``\t``, ``\n``, ``\\`` and the like are one character. ``!include`` and ``!includedir``
are followed. Other sections and keys are skipped. No error shows a line.

One difference: a ``;`` after a blank also begins a comment, as in orchestrator, and causes a warning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from services.config.errors import ConfigurationError
from services.config.files import read_text

__all__ = ["Credentials", "read_credentials"]

_ESCAPED = {"b": "\b", "t": "\t", "n": "\n", "r": "\r", "s": " ", "\\": "\\", '"': '"', "'": "'"}
_BEFORE_COMMENT = re.compile(r"""(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?|(?!\s;)[^"'#])*""")
_INCLUDE = re.compile(r"!\s*include(dir)?\s+(.+)")
_FILES_MAX = 100


@dataclass(frozen=True, slots=True)
class Credentials:
    """What the file gives; None for what it does not mention."""

    user: str | None = None
    password: str | None = field(default=None, repr=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)


def read_credentials(path: Path) -> Credentials:
    """Read a credentials file; raises ConfigurationError naming the file and, where it helps, the line."""
    found: dict[str, str] = {}
    warnings = []
    for place, line in _client_lines(path, []):
        written = _BEFORE_COMMENT.match(line)
        assert written is not None
        name, equals, value = written[0].partition("=")
        name = name.strip().lower().removeprefix("loose-").removeprefix("loose_")
        if name not in ("user", "password"):
            continue
        if not equals:
            raise ConfigurationError([f"{place}: the {name} has no value; write {name} = VALUE"])
        if line[written.end() :].lstrip().startswith(";"):
            warnings.append(
                f"{place}: what follows ';' is ignored, but MySQL would read it; use '#' or quotes"
            )
        found[name] = _value(value.strip())
    if not found:
        raise ConfigurationError([f"{path}: has neither user nor password under [client]; add them"])
    return Credentials(found.get("user"), found.get("password"), tuple(warnings))


def _client_lines(path: Path, read: list[Path]) -> Iterator[tuple[str, str]]:
    """Each with its place. ``read`` collects the files, which ends a ring of includes."""
    read.append(path)
    section = ""
    for number, line in enumerate(map(str.strip, read_text(path).split("\n")), 1):
        place = f"{path}: line {number}"
        if line.startswith("!"):
            for included in _included(line, place, path.parent):
                if len(read) >= _FILES_MAX:
                    raise ConfigurationError(
                        [f"{place}: more than {_FILES_MAX} files are included; is it a ring?"]
                    )
                yield from _client_lines(included, read)
        elif line.startswith("["):
            section = line[1:].partition("]")[0].strip().lower()
        elif section == "client" and not line.startswith(";"):
            yield place, line


def _included(line: str, place: str, folder: Path) -> list[Path]:
    directive = _INCLUDE.fullmatch(line)
    if directive is None:
        raise ConfigurationError([f"{place}: write !include FILE or !includedir FOLDER"])
    named = folder / directive[2]
    if not directive[1]:
        return [named]
    try:
        return sorted(one for one in named.iterdir() if one.suffix == ".cnf")
    except (OSError, ValueError):
        raise ConfigurationError(
            [f"{place}: !includedir: {named} cannot be listed; correct the path"]
        ) from None


def _value(text: str) -> str:
    """What means nothing after a backslash keeps it."""
    if len(text) > 1 and text[0] in "\"'" and text[-1] == text[0]:
        text = text[1:-1]
    return re.sub(r"\\(.)", lambda found: _ESCAPED.get(found[1], found[0]), text)
