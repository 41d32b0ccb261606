r"""Reads the user and password from the ``[client]`` section of a MySQL option file.

The syntax is MySQL's. A comment starts with ``#`` outside quotes, or with ``;`` at the start of a line.
Matching quotes around a value are removed, and escapes such as ``\t``, ``\n`` and ``\\`` are decoded.
``!include`` and ``!includedir`` are followed. Other sections and keys are skipped. Errors never quote a line.

Unlike in MySQL, a ``;`` after whitespace also starts a comment, as in orchestrator. This causes a warning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from services.config.errors import ConfigurationError
from services.config.files import read_text

_ESCAPED = {"b": "\b", "t": "\t", "n": "\n", "r": "\r", "s": " ", "\\": "\\", '"': '"', "'": "'"}
_BEFORE_COMMENT = re.compile(r"""(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?|(?!\s;)[^"'#])*""")
_INCLUDE = re.compile(r"!\s*include(dir)?\s+(.+)")
_FILES_MAX = 100


@dataclass(frozen=True, slots=True)
class Credentials:
    """The user and password from a credentials file. A value that the file does not set is None."""

    user: str | None = None
    password: str | None = field(default=None, repr=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)
    second_password: str | None = field(default=None, repr=False)


def read_credentials(path: Path) -> Credentials:
    """Read a credentials file. Raises ConfigurationError with the file name and, if useful, line number."""
    values: dict[str, str] = {}
    warnings = []
    for place, line in _client_lines(path, []):
        written = _BEFORE_COMMENT.match(line)
        assert written is not None
        name, equals, value = written[0].partition("=")
        name = name.strip().lower().replace("_", "-").removeprefix("loose-")
        if name not in ("user", "password", "second-password"):
            continue
        if not equals:
            raise ConfigurationError([f"{place}: the {name} has no value; write {name} = VALUE"])
        if line[written.end() :].lstrip().startswith(";"):
            warnings.append(
                f"{place}: the text after ';' is ignored, but MySQL would read it; use '#' or quotes"
            )
        values[name] = _unquote(value.strip())
    if not values:
        raise ConfigurationError([f"{path}: has neither user nor password under [client]; add them"])
    return Credentials(
        values.get("user"), values.get("password"), tuple(warnings), values.get("second-password")
    )


def _client_lines(path: Path, read: list[Path]) -> Iterator[tuple[str, str]]:
    """Yield the location and text of each ``[client]`` line. ``read`` tracks files to stop include loops."""
    read.append(path)
    section = ""
    for number, line in enumerate(map(str.strip, read_text(path).split("\n")), 1):
        place = f"{path}: line {number}"
        if line.startswith("!"):
            for included in _included_files(line, place, path.parent):
                if len(read) >= _FILES_MAX:
                    raise ConfigurationError(
                        [f"{place}: more than {_FILES_MAX} files are included; check for an include loop"]
                    )
                yield from _client_lines(included, read)
        elif line.startswith("["):
            section = line[1:].partition("]")[0].strip().lower()
        elif section == "client" and not line.startswith(";"):
            yield place, line


def _included_files(line: str, place: str, folder: Path) -> list[Path]:
    directive = _INCLUDE.fullmatch(line)
    if directive is None:
        raise ConfigurationError([f"{place}: write !include FILE or !includedir FOLDER"])
    named = folder / directive[2]
    if not directive[1]:
        return [named]
    try:
        return sorted(file for file in named.iterdir() if file.suffix == ".cnf")
    except OSError, ValueError:
        raise ConfigurationError(
            [f"{place}: !includedir: {named} cannot be listed; correct the path"]
        ) from None


def _unquote(text: str) -> str:
    """Remove the quotes around a value and decode its escapes. An unknown escape keeps its backslash."""
    if len(text) > 1 and text[0] in "\"'" and text[-1] == text[0]:
        text = text[1:-1]
    return re.sub(r"\\(.)", lambda match: _ESCAPED.get(match[1], match[0]), text)
