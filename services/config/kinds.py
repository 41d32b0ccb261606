"""The value types ("kinds") of configuration keys, which validate and convert JSON values.

``read`` raises InvalidValueError with the value (unless it is a secret) and the fix, or SuspiciousValueError
if orchestrator would accept the value. ``label`` is the name of the type in the documentation.
Kinds are plain classes, because a dozen dataclasses would slow down the start of the command line client.
"""

from __future__ import annotations

import json
import math
import os
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, ClassVar

from services.config.errors import DEFAULT, IgnoredValueError, InvalidValueError, SuspiciousValueError
from services.config.values import FrozenMap, Secret

_MAX_DISPLAY_CHARS = 80
_INT32_MAX = 2**31 - 1
_USER_INFO = re.compile(r"//[^/@\"]*@")
_QUOTED = re.compile(r"true|false|-?(0|[1-9]\d{0,19})(\.\d{1,20})?", re.IGNORECASE | re.ASCII)
_IGNORED_NOTE = "ignored for now"

Check = Callable[[str], str | None]
"""A validator that raises InvalidValueError for an invalid string, and may return a normalised string."""


class Kind[T](ABC):
    __slots__ = ()
    label: ClassVar[str]

    @abstractmethod
    def read(self, value: object) -> T:
        """Convert a JSON value to its typed, read-only form. Raises InvalidValueError."""


def no_check(text: str) -> None:
    """Accept any string unchanged."""


def display_value(value: object) -> str:
    """Format a value for an error message as truncated ASCII JSON, with credentials in URLs masked."""
    try:
        text = json.dumps(value)
    except TypeError, ValueError, RecursionError:
        text = type(value).__name__
    text = _USER_INFO.sub("//***@", text)
    return text if len(text) <= _MAX_DISPLAY_CHARS else text[:_MAX_DISPLAY_CHARS] + "…"


def _type_name(value: object) -> str:
    names: tuple[tuple[type | tuple[type, ...], str], ...] = (
        (bool, "true or false"),
        ((int, float), "a number"),
        (str, "a string"),
        (Mapping, "an object"),
        ((list, tuple), "a list"),
    )
    return next((name for kind, name in names if isinstance(value, kind)), "null")


def _wrong_type_error(value: object, fix: str) -> InvalidValueError:
    what = "is null" if value is None else f"{display_value(value)} is {_type_name(value)}"
    return InvalidValueError(f"{what}; use {fix}")


def _invalid_character_error(value: str) -> str | None:
    """Return an error message if the string contains a character that no key allows, or else None."""
    if "\0" in value:
        return "contains a NUL character; remove it"
    try:
        value.encode()
    except UnicodeEncodeError:
        return "contains an unpaired Unicode surrogate; remove it"
    return None


def _read_string(value: object, check: Check) -> str:
    if not isinstance(value, str):
        raise _wrong_type_error(value, "a string in double quotes")
    problem = _invalid_character_error(value)
    if problem:
        raise InvalidValueError(f"{display_value(value)} {problem}")
    try:
        normalised = check(value)
    except InvalidValueError as error:
        raise type(error)(f"{display_value(value)} {error}") from None
    return value if normalised is None else normalised


def _unquoted(value: object) -> object:
    """Return the number or the switch in a string, as configuration tools write them."""
    return json.loads(value.lower()) if isinstance(value, str) and _QUOTED.fullmatch(value) else value


def _read_number(value: object, fix: str) -> int | float:
    number = _unquoted(value)
    if isinstance(number, bool) or not isinstance(number, (int, float)):
        raise _wrong_type_error(value, fix)
    return number


class Flag(Kind[bool]):
    label: ClassVar[str] = "bool"

    def read(self, value: object) -> bool:
        if not isinstance(switch := _unquoted(value), bool):
            raise _wrong_type_error(value, "true or false")
        return switch


class WholeNumber(Kind[int]):
    """An integer within inclusive bounds.

    orchestrator has no bounds, except that unsigned keys (``signed`` is False) cannot be negative. In
    orchestrator, a 0 that is out of range here means an unlimited wait or has no meaning.
    """

    __slots__ = ("maximum", "minimum", "signed")
    label: ClassVar[str] = "int"

    def __init__(self, minimum: int = 0, maximum: int = _INT32_MAX, *, signed: bool = False) -> None:
        self.minimum = minimum
        self.maximum = maximum
        self.signed = signed

    def read(self, value: object) -> int:
        fix = f"a whole number from {self.minimum} to {self.maximum}"
        value = _read_number(value, fix)
        if isinstance(value, float) and not value.is_integer():
            raise InvalidValueError(f"{display_value(value)} is not a whole number; use {fix}")
        value = int(value)
        if self.minimum <= value <= self.maximum:
            return value
        problem = f"{display_value(value)} is out of range; use {fix}"
        if (value < 0 and not self.signed) or abs(value) >= 2**63:
            raise InvalidValueError(problem)
        if value > self.maximum == _INT32_MAX:
            raise SuspiciousValueError([f"{problem}; using {_INT32_MAX} for now"], _INT32_MAX)
        raise SuspiciousValueError([problem], DEFAULT)


class Number(Kind[float]):
    """A finite number within inclusive bounds."""

    __slots__ = ("maximum", "minimum")
    label: ClassVar[str] = "float"

    def __init__(self, minimum: float, maximum: float) -> None:
        self.minimum = minimum
        self.maximum = maximum

    def read(self, value: object) -> float:
        fix = f"a number from {self.minimum:g} to {self.maximum:g}"
        value = _read_number(value, fix)
        if not math.isfinite(value) or not self.minimum <= value <= self.maximum:
            raise InvalidValueError(f"{display_value(value)} is out of range; use {fix}")
        return float(value)


class CheckedText(Kind[str]):
    """A string that is validated by ``check``. Unless it is ``required``, an empty string means "not set"."""

    __slots__ = ("check", "required")
    label: ClassVar[str] = "string"

    def __init__(self, check: Check, required: bool = False) -> None:
        self.check = check
        self.required = required

    def read(self, value: object) -> str:
        try:
            return "" if value == "" and not self.required else _read_string(value, self.check)
        except IgnoredValueError as error:
            raise SuspiciousValueError([f"{error}; {_IGNORED_NOTE}"], "") from None
        except InvalidValueError as error:
            if value == "":  # treat it as not set
                raise SuspiciousValueError([str(error)], DEFAULT) from None
            raise


class SecretText(Kind[Secret]):
    """A secret string, which never appears in error messages."""

    label: ClassVar[str] = "string, secret"

    def read(self, value: object) -> Secret:
        if isinstance(value, Secret):
            return value
        if not isinstance(value, str):
            raise InvalidValueError(f"is {_type_name(value)}; use a string in double quotes")
        problem = _invalid_character_error(value)
        if problem:
            raise InvalidValueError(problem)
        return Secret(value)


class PathText(Kind[str]):
    """A file or directory path. It is made absolute, because actors have a different working directory."""

    label: ClassVar[str] = "string"

    def read(self, value: object) -> str:
        text = _read_string(value, no_check)
        return str(Path(text).absolute()) if text else ""


class DataFile(PathText):
    """The SQLite path. Processes share the database, so an in-memory one is replaced by a state file."""

    def read(self, value: object) -> str:
        path = super().read(value)
        if isinstance(value, str) and value.startswith((":memory:", "file:")):
            taken = str(state_directory() / "in-memory.db")
            fix = f"use the path of a file; using {display_value(taken)} for now"
            raise SuspiciousValueError(
                [f"{display_value(value)} is lost when the process exits; {fix}"], taken
            )
        return path


def state_directory() -> Path:
    """Return the default directory for state files, ``$XDG_STATE_HOME/orchestray``."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "orchestray"


class Choice(Kind[str]):
    """One of a fixed set of case-insensitive options, normalised to the declared spelling.

    ``others_mean`` is the option that orchestrator uses for an unknown value. With None, an unknown value is
    an error, because a fallback would be dangerous or orchestrator fails too.
    """

    __slots__ = ("options", "others_mean")
    label: ClassVar[str] = "string"

    def __init__(self, *options: str, others_mean: str | None = None) -> None:
        self.options = options
        self.others_mean = others_mean

    def read(self, value: object) -> str:
        text = _read_string(value, no_check)
        for option in self.options:
            if option.lower() == text.lower():
                return option
        words = ", ".join(display_value(option) for option in self.options)
        problem = f"{display_value(text)} is not a valid option; use one of {words}"
        if self.others_mean is None:
            raise InvalidValueError(problem)
        raise SuspiciousValueError(
            [f"{problem}; using {display_value(self.others_mean)} for now"], self.others_mean
        )


class Backend(Kind[str]):
    """The backend type. Any string that contains ``sqlite`` means SQLite; ``mysql`` or "" means MySQL."""

    label: ClassVar[str] = "string"

    def read(self, value: object) -> str:
        text = _read_string(value, no_check)
        if "sqlite" in text.lower():
            return "sqlite"
        if text.lower() in ("", "mysql"):
            return "mysql"
        raise InvalidValueError(f'{display_value(text)} is not a valid option; use "sqlite" or "mysql"')


class TextList(Kind[tuple[str, ...]]):
    """A list of strings, each of which is validated by ``check``."""

    __slots__ = ("check",)
    label: ClassVar[str] = "list of strings"

    def __init__(self, check: Check = no_check) -> None:
        self.check = check

    def read(self, value: object) -> tuple[str, ...]:
        if not isinstance(value, (list, tuple)):
            raise _wrong_type_error(value, 'a list of strings, such as ["…"]')
        entries, notes = [], []
        for number, entry in enumerate(value, 1):
            try:
                entries.append(_read_string(entry, self.check))
            except IgnoredValueError as error:
                notes.append(f"entry {number}: {error}; {_IGNORED_NOTE}")
            except InvalidValueError as error:
                if entry is not None:
                    raise InvalidValueError(f"entry {number}: {error}") from None
                notes.append(f"entry {number}: is null; remove it; {_IGNORED_NOTE}")
        if notes:
            raise SuspiciousValueError(notes, tuple(entries))
        return tuple(entries)


class Map[V](Kind[FrozenMap[V]]):
    """A JSON object whose names are validated by ``check`` and whose values have the kind ``values``."""

    __slots__ = ("check", "values")
    label: ClassVar[str] = "map"

    def __init__(self, values: Kind[V], check: Check) -> None:
        self.values = values
        self.check = check

    def read(self, value: object) -> FrozenMap[V]:
        if not isinstance(value, Mapping):
            raise _wrong_type_error(value, 'an object, such as {"…": …}')
        repeated: tuple[str, ...] = getattr(value, "repeated", ())
        notes = [
            f"has {display_value(name)} twice, so the last value is used; keep only one" for name in repeated
        ]
        result: dict[str, Any] = {}
        for name, entry in value.items():
            try:
                result[_read_string(name, self.check)] = self.values.read(entry)
            except IgnoredValueError as error:
                notes.append(f"{error}; {_IGNORED_NOTE}")
            except InvalidValueError as error:
                if entry is not None:
                    raise InvalidValueError(f"entry {display_value(name)}: {error}") from None
                notes.append(f"entry {display_value(name)}: is null; remove it; {_IGNORED_NOTE}")
        if notes:
            raise SuspiciousValueError(notes, FrozenMap(result))
        return FrozenMap(result)


FLAG = Flag()
NATURAL = WholeNumber(0)
SIGNED = WholeNumber(0, signed=True)
POSITIVE = WholeNumber(1)
SIGNED_POSITIVE = WholeNumber(1, signed=True)
PORT = WholeNumber(1, 65535)
TEXT = CheckedText(no_check)
TEXTS = TextList()
PATH = PathText()
SECRET = SecretText()
NO_SECRET = Secret()
