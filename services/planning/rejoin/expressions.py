"""Decides whether a generated column or a functional index has the same value in every session.

An undo computes these values again, without the client's time zone, locale or clock. No event shows an index
entry, so the verification cannot notice a wrong one. Therefore only what is listed here is accepted.

The input is an expression as the server prints it, in which all column names are quoted.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Flag, auto


@dataclass(frozen=True, slots=True)
class Expression:
    text: str
    column_type: str = ""
    """The DATA_TYPE of the generated column, or "" for a functional index."""
    is_mariadb: bool = False


class _Kind(Flag):
    """What a value may be. Text must never become a time: it could have an offset, such as +02:00."""

    PLAIN = 0  # a number, or a literal without an offset
    TEXT = auto()
    DATE = auto()
    CLOCK = auto()  # a TIME, which takes the current date if it becomes a DATETIME


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


_NUMBER_TYPES = _words("tinyint smallint mediumint int bigint decimal float double bit year signed unsigned")
_TIME_TYPES = {"date": _Kind.DATE, "datetime": _Kind.DATE, "time": _Kind.CLOCK}
_KEYWORDS = _NUMBER_TYPES | _words(
    "and or xor not is null true false in between like escape case when then else end div mod as from "
    "leading trailing both returning array on empty error default member of char binary json "
    "microsecond second minute hour day month quarter year_month"
)
_NUMBER_FUNCTIONS = _words(
    "abs sign ceil ceiling floor round truncate pow power sqrt exp ln log log2 log10 pi sin cos tan cot asin "
    "acos atan atan2 degrees radians bit_count crc32 length octet_length bit_length char_length ascii ord "
    "locate instr strcmp field find_in_set inet_aton is_ipv4 is_ipv6 is_uuid isnull regexp_like regexp_instr "
    "json_length json_depth json_valid json_contains json_contains_path json_exists json_overlaps st_x st_y"
)
_TEXT_FUNCTIONS = _words(
    "concat concat_ws lower lcase upper ucase left right substr substring substring_index trim ltrim rtrim "
    "lpad rpad replace insert repeat reverse space elt char quote soundex hex unhex conv md5 sha sha1 sha2 "
    "to_base64 from_base64 uuid_to_bin bin_to_uuid inet_ntoa inet6_aton inet6_ntoa convert point st_srid "
    "regexp_replace regexp_substr json_extract json_unquote json_quote json_value json_query json_keys "
    "json_type json_search json_compact json_array json_object"
)
_DATE_FUNCTIONS = {
    **dict.fromkeys(
        _words("year quarter month dayofmonth dayofweek dayofyear weekday to_days to_seconds timestampdiff"),
        _Kind.PLAIN,
    ),
    "extract": _Kind.PLAIN,
    "yearweek": _Kind.PLAIN,
    "date_format": _Kind.TEXT,
    **dict.fromkeys(_words("last_day from_days makedate"), _Kind.DATE),
}
_CLOCK_FUNCTIONS = {
    **dict.fromkeys(_words("hour minute second microsecond time_to_sec"), _Kind.PLAIN),
    **dict.fromkeys(_words("timediff sec_to_time maketime"), _Kind.CLOCK),
}
_SEPARATORS, _COMPARISONS = _words(", ) and or xor when then else"), _words("= < > in like")
_CHOICES = _words("if ifnull nullif coalesce least greatest cast")
_FUNCTIONS = _NUMBER_FUNCTIONS | _TEXT_FUNCTIONS | _CHOICES | {*_DATE_FUNCTIONS, *_CLOCK_FUNCTIONS}

_NAME = r"`(?:[^`]|``)+`"
_TOKEN = re.compile(
    rf"""(?P<plain>{_NAME}\ is\ (?:not\ )?null\b | isnull\({_NAME}\) | 0x[0-9a-f]+ | \.?\d[\d.]*(?:e[-+]?\d+)?
        | (?:charset|character\ set|collate|using)\ \w+ | (?:as|returning)\ char(?:\(\d+\))? | [-+*%<=>!&|^~])
      | (?P<column>{_NAME})
      | (?P<literal>(?:_\w+|date|timestamp)?'(?:[^'\\]|\\.)*')
      | (?P<division>/(?:\ (?P<divisor>[1-9]\d{{0,4}})(?:\.0*)?(?![\w.]))?)
      | (?P<call>\w*)\(
      | \w+ | \S""",
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_OFFSET = re.compile(r"[-+]\d+:\d")
_LOCALIZED = re.compile(r"%[MbWa]")
_MAX_DEPTH = 100


class _DependencyError(Exception):
    """Names the part of an expression that is not known to be independent of the session."""


def session_dependency(expression: Expression, column_types: Mapping[str, str]) -> str:
    """Return the first part that may depend on the session, or "". Column names must be in lower case."""
    if expression.column_type == "timestamp":
        return "the type TIMESTAMP"
    try:
        arguments = _Reader(expression, column_types).read_arguments(0)
        _combine(*arguments, _TIME_TYPES.get(expression.column_type, _Kind.PLAIN))
    except _DependencyError as error:
        return str(error)
    return ""


def _combine(*kinds: _Kind) -> _Kind:
    """Return the kind of values that may be converted to each other."""
    found = set(kinds) - {_Kind.PLAIN}
    if len(found) > 1:
        raise _DependencyError(
            "a conversion of text to a time" if _Kind.TEXT in found else "a TIME together with a date"
        )
    return next(iter(found), _Kind.PLAIN)


class _Reader:
    def __init__(self, expression: Expression, column_types: Mapping[str, str]) -> None:
        self._expression, self._types = expression, column_types
        self._tokens: Iterator[re.Match[str]] = _TOKEN.finditer(f"{expression.text})")

    def read_arguments(self, depth: int) -> list[_Kind]:
        """Read up to the closing parenthesis, and return the kind of each comma-separated part."""
        if depth > _MAX_DEPTH:
            raise _DependencyError("too many nested parentheses")
        arguments, operands, compares = [_Kind.PLAIN], _Kind.PLAIN, False
        for token in self._tokens:
            word = token[0].lower()
            if word not in _SEPARATORS:
                operands = _combine(operands, self._kind_of(token, depth))
                compares = compares or word in _COMPARISONS
                continue
            arguments[-1] = _combine(arguments[-1], _Kind.PLAIN if compares else operands)
            operands, compares = _Kind.PLAIN, False
            if word == ",":
                arguments.append(_Kind.PLAIN)
            elif word == ")" and (depth or token.end() == len(token.string)):
                return arguments
            elif word == ")":
                break
        raise _DependencyError("unbalanced parentheses")

    def _kind_of(self, token: re.Match[str], depth: int) -> _Kind:
        if token["call"] is not None:
            return self._read_call(token["call"].lower(), depth)
        if token["column"]:
            return self._kind_of_column(token[0][1:-1].replace("``", "`"))
        if token["literal"]:
            return _Kind.TEXT if _OFFSET.search(token[0]) else _Kind.PLAIN
        # div_precision_increment rounds a quotient, by default to four places. Events show that of a column.
        is_exact = token["divisor"] and 10_000 % int(token["divisor"]) == 0
        if token["division"] and not (is_exact or self._expression.column_type):
            raise _DependencyError("a division that may be rounded")
        return _Kind.PLAIN if token["plain"] or token["division"] else _kind_of_word(token[0].lower())

    def _kind_of_column(self, name: str) -> _Kind:
        data_type = self._types.get(name.lower())
        if data_type in (None, "timestamp"):
            raise _DependencyError(f"the {'TIMESTAMP' if data_type else 'unknown'} column {name}")
        return _Kind.PLAIN if data_type in _NUMBER_TYPES else _TIME_TYPES.get(str(data_type), _Kind.TEXT)

    def _read_call(self, name: str, depth: int) -> _Kind:
        own = _kind_of_word(name) if name and name not in _FUNCTIONS else _Kind.PLAIN
        if name == "default" or (name == "date_format" and _LOCALIZED.search(self._expression.text)):
            raise _DependencyError(name.upper())
        if name.startswith("regexp_") and self._expression.is_mariadb:  # they obey default_regex_flags
            raise _DependencyError(name.upper())
        arguments = self.read_arguments(depth + 1)
        if name in _DATE_FUNCTIONS:
            _combine(_Kind.DATE, *arguments)
            return _DATE_FUNCTIONS[name]
        if name in _CLOCK_FUNCTIONS:
            _combine(_Kind.DATE if _Kind.DATE in arguments else _Kind.CLOCK, *arguments)
            return _CLOCK_FUNCTIONS[name]
        if name == "json_value":  # its last argument may have RETURNING DATETIME
            return _combine(_Kind.TEXT, *arguments)
        if name in _TEXT_FUNCTIONS or name in _NUMBER_FUNCTIONS:
            return _Kind.TEXT if name in _TEXT_FUNCTIONS else _Kind.PLAIN
        return _combine(own, *(arguments[1:] if name == "if" else arguments))


def _kind_of_word(word: str) -> _Kind:
    if word == "interval":
        return _Kind.DATE
    if word not in _KEYWORDS and word not in _TIME_TYPES:
        raise _DependencyError(word.upper())
    return _TIME_TYPES.get(word, _Kind.PLAIN)
