"""The base class of the immutable values that actors copy, compare and exchange in large numbers.

msgspec implements those operations in C. A frozen data class takes over twenty times as long to copy an
`Instance`.
"""

from __future__ import annotations

import dataclasses
from functools import cache
from typing import TYPE_CHECKING, Any

import msgspec


@cache
def _as_dataclass_fields(kind: type[msgspec.Struct]) -> Any:
    described = [
        (name, kind.__annotations__[name], dataclasses.field(default=default))
        for name, default in _defaults(kind)
    ]
    twin: Any = dataclasses.make_dataclass(
        kind.__name__, described, init=False, repr=False, eq=False, kw_only=True
    )
    return twin.__dataclass_fields__


def _defaults(kind: type[msgspec.Struct]) -> list[tuple[str, Any]]:
    names, defaults = kind.__struct_fields__, kind.__struct_defaults__
    padded = (*[msgspec.NODEFAULT] * (len(names) - len(defaults)), *defaults)
    return [
        (name, dataclasses.MISSING if default is msgspec.NODEFAULT else default)
        for name, default in zip(names, padded, strict=True)
    ]


class _DataclassFields:
    def __get__(self, _value: object, kind: type[msgspec.Struct]) -> Any:
        return _as_dataclass_fields(kind)


class Value(msgspec.Struct, frozen=True):
    """A struct that `dataclasses.replace` and `dataclasses.fields` also accept."""

    if not TYPE_CHECKING:
        __dataclass_fields__ = _DataclassFields()
