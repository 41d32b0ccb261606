"""Copies instances with modified fields, faster than ``dataclasses.replace``.

For each poll, the Topology actor makes two copies and each gateway makes one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from typing import Any

from services.model.instance import Instance

__all__ = ["FIELD_NAMES", "Changed", "changed_fields", "with_changed_fields", "with_fields"]

FIELD_NAMES = tuple(field.name for field in fields(Instance))

_Draft: Any = type("_Draft", (), {"__slots__": FIELD_NAMES})
"""A mutable class with the fields of `Instance`. A copy has this class until it is frozen."""


def _generate(parameters: str, lines: list[str]) -> Callable[..., Any]:
    """Generate a function from source code, as ``dataclass`` does. A loop is several times slower."""
    names: dict[str, Any] = {"new": object.__new__, "Draft": _Draft}
    exec("\n    ".join([f"def generated({parameters}):", *lines]), names)  # noqa: S102 - only our field names
    function: Callable[..., Any] = names["generated"]
    return function


_copy = _generate(
    "instance",
    ["draft = new(Draft)", *(f"draft.{name} = instance.{name}" for name in FIELD_NAMES), "return draft"],
)
# Most equal values are identical objects, which need no comparison.
_COMPARISON = "if a.{1} is not b.{1} and a.{1} != b.{1}: changed.append(({0}, b.{1}))"
_compare = _generate(
    "a, b",
    [
        "changed = []",
        *(_COMPARISON.format(*field) for field in enumerate(FIELD_NAMES)),
        "return tuple(changed)",
    ],
)

Changed = tuple[tuple[int, Any], ...]
"""Pairs of a field index and the field's new value."""


def with_fields(instance: Instance, changes: Mapping[str, Any]) -> Instance:
    draft = _copy(instance)
    for name, value in changes.items():
        setattr(draft, name, value)
    return _freeze(draft)


def changed_fields(before: Instance, after: Instance) -> Changed:
    changed: Changed = _compare(before, after)
    return changed


def with_changed_fields(instance: Instance, changes: Changed) -> Instance:
    draft = _copy(instance)
    for number, value in changes:
        setattr(draft, FIELD_NAMES[number], value)
    return _freeze(draft)


def _freeze(draft: Any) -> Instance:
    draft.__class__ = Instance
    instance: Instance = draft
    return instance
