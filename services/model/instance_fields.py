"""Copies instances with modified fields, faster than ``dataclasses.replace``.

For each poll, the Topology actor makes two copies and each gateway makes one.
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
_INDEXES = range(len(FIELD_NAMES))
_values = attrgetter(*FIELD_NAMES)

_Draft: Any = type("_Draft", (), {"__slots__": FIELD_NAMES})
"""A mutable class with the fields of `Instance`. A copy has this class until it is frozen."""


def _make_copier() -> Callable[[Instance], Any]:
    """Generate the copy function from source code, as ``dataclass`` does. A loop is six times slower."""
    lines = [f"    draft.{name} = instance.{name}" for name in FIELD_NAMES]
    source = "\n".join(["def copy(instance):", "    draft = new(Draft)", *lines, "    return draft"])
    names: dict[str, Any] = {"new": object.__new__, "Draft": _Draft}
    exec(source, names)  # noqa: S102 - the source contains only our own field names
    copier: Callable[[Instance], Any] = names["copy"]
    return copier


_copy = _make_copier()

Changed = tuple[tuple[int, Any], ...]
"""Pairs of a field index and the field's new value."""


def with_fields(instance: Instance, changes: Mapping[str, Any]) -> Instance:
    draft = _copy(instance)
    for name, value in changes.items():
        setattr(draft, name, value)
    return _freeze(draft)


def changed_fields(before: Instance, after: Instance) -> Changed:
    old, new = _values(before), _values(after)
    # Most equal values are identical objects, which need no comparison.
    others = compress(_INDEXES, map(is_not, old, new))
    return tuple((number, new[number]) for number in others if old[number] != new[number])


def with_changed_fields(instance: Instance, changes: Changed) -> Instance:
    draft = _copy(instance)
    for number, value in changes:
        setattr(draft, FIELD_NAMES[number], value)
    return _freeze(draft)


def _freeze(draft: Any) -> Instance:
    draft.__class__ = Instance
    instance: Instance = draft
    return instance
