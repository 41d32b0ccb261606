"""Copies of instances with other values in some fields, faster than by ``dataclasses.replace``.

Topology makes two for each poll, and a gateway one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from itertools import compress
from operator import attrgetter, is_not
from typing import Any

from services.model.instance import Instance

__all__ = ["FIELD_NAMES", "Changed", "changed_fields", "with_changed_fields", "with_fields"]

FIELD_NAMES = tuple(field.name for field in fields(Instance))
_NUMBERS = range(len(FIELD_NAMES))
_values = attrgetter(*FIELD_NAMES)

_Draft: Any = type("_Draft", (), {"__slots__": FIELD_NAMES})
"""Has the fields of an instance, and allows changes: a copy is one until it is complete."""


def _make_copier() -> Callable[[Instance], Any]:
    """Written out as source, as ``dataclass`` does with ``__init__``: a loop takes six times as long."""
    lines = [f"    draft.{name} = instance.{name}" for name in FIELD_NAMES]
    source = "\n".join(["def copy(instance):", "    draft = new(Draft)", *lines, "    return draft"])
    names: dict[str, Any] = {"new": object.__new__, "Draft": _Draft}
    exec(source, names)  # noqa: S102 - of the names of our own fields
    copier: Callable[[Instance], Any] = names["copy"]
    return copier


_copy = _make_copier()

Changed = tuple[tuple[int, Any], ...]
"""Fields by their number, each with its value."""


def with_fields(instance: Instance, changes: Mapping[str, Any]) -> Instance:
    """A copy with these values."""
    draft = _copy(instance)
    for name, value in changes.items():
        setattr(draft, name, value)
    return _finished(draft)


def changed_fields(before: Instance, after: Instance) -> Changed:
    """What `with_changed_fields` needs to make ``after`` of ``before``."""
    old, new = _values(before), _values(after)
    # Equal values are mostly the same objects: those need no comparison.
    others = compress(_NUMBERS, map(is_not, old, new))
    return tuple((number, new[number]) for number in others if old[number] != new[number])


def with_changed_fields(instance: Instance, changes: Changed) -> Instance:
    draft = _copy(instance)
    for number, value in changes:
        setattr(draft, FIELD_NAMES[number], value)
    return _finished(draft)


def _finished(draft: Any) -> Instance:
    draft.__class__ = Instance
    instance: Instance = draft
    return instance
