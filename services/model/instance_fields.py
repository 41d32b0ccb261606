"""Copies and compares instances, faster than the methods of a data class.

For each poll, the Topology actor makes two copies and each gateway makes one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import fields
from typing import Any

from msgspec import structs

from services.model.instance import Instance

FIELD_NAMES = tuple(field.name for field in fields(Instance))


def _generate(parameters: str, lines: list[str]) -> Callable[..., Any]:
    """Generate a function from source code, as ``dataclass`` does. A loop is several times slower."""
    names: dict[str, Any] = {}
    exec("\n    ".join([f"def generated({parameters}):", *lines]), names)  # noqa: S102 - only our field names
    function: Callable[..., Any] = names["generated"]
    return function


# Most equal values are identical objects, which need no comparison.
_DIFFERS = "a.{0} is not b.{0} and a.{0} != b.{0}"
_compare = _generate(
    "a, b",
    [
        "changed = []",
        *(
            f"if {_DIFFERS.format(name)}: changed.append(({number}, b.{name}))"
            for number, name in enumerate(FIELD_NAMES)
        ),
        "return tuple(changed)",
    ],
)

Changed = tuple[tuple[int, Any], ...]
"""Pairs of a field index and the field's new value."""


def with_fields(instance: Instance, changes: Mapping[str, Any]) -> Instance:
    return structs.replace(instance, **changes)


def changed_fields(before: Instance, after: Instance) -> Changed:
    changed: Changed = _compare(before, after)
    return changed


def with_changed_fields(instance: Instance, changes: Changed) -> Instance:
    return structs.replace(instance, **{FIELD_NAMES[number]: value for number, value in changes})


def comparison_without(ignored: Collection[str]) -> Callable[[Instance, Instance], bool]:
    """Return a function that tells whether two instances are equal, apart from the ``ignored`` fields."""
    tests = [f"if {_DIFFERS.format(name)}: return False" for name in FIELD_NAMES if name not in ignored]
    return _generate("a, b", [*tests, "return True"])
