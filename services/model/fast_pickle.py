"""Faster pickling, copying and construction for frozen data classes that actors exchange in large numbers.

A frozen data class sets each field through ``object.__setattr__``, and looks up its fields for every object
that it unpickles. The functions generated here fill a mutable class with the same slots instead, and then
change the object's class.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import MISSING, fields
from typing import Any, TypeVar

__all__ = ["changed_copy", "fast_pickle"]

T = TypeVar("T")

_SOURCE = """
def __reduce__(self):
    return _restore, ({attributes},)

def _restore(*values):
    self = _new(_Draft)
    {attributes}, = values
    self.__class__ = _Kind
    return self

def _changed_copy(self, changes):
    draft = _new(_Draft)
    {copies}
    for name, value in changes:
        setattr(draft, name, value)
    draft.__class__ = _Kind
    return draft

def __init__(self, {parameters}):
    _set(self, "__class__", _Draft)
    {assignments}
    self.__class__ = _Kind
"""
_MIN_FIELDS_FOR_INIT = 6  # with fewer, changing the class costs more than it saves


def fast_pickle(kind: type[T]) -> type[T]:
    """Speed up a frozen data class that has slots and no subclasses. Use it above ``@dataclass``."""
    if "__slots__" not in vars(kind):
        raise TypeError(f"{kind.__name__} needs slots")
    target: Any = kind
    own = fields(target)
    names = [field.name for field in own]
    keywords = [field.name for field in own if field.kw_only]
    parameters = [*(name for name in names if name not in keywords), *["*"] * bool(keywords), *keywords]
    scope: dict[str, Any] = {
        "__name__": kind.__module__,
        "_new": object.__new__,
        "_set": object.__setattr__,
        "_Kind": kind,
        "_Draft": type("_Draft", (), {"__slots__": tuple(names)}),
    }
    source = _SOURCE.format(
        attributes=", ".join(f"self.{name}" for name in names),
        copies="; ".join(f"draft.{name} = self.{name}" for name in names),
        parameters=", ".join(parameters),
        assignments="; ".join(f"self.{name} = {name}" for name in names),
    )
    exec(source, scope)  # noqa: S102 - the source contains only our own field names
    scope["_restore"].__qualname__ = f"{kind.__qualname__}._restore"  # pickle finds it by this name
    target._restore, target.__reduce__ = staticmethod(scope["_restore"]), scope["__reduce__"]
    target._changed_copy = scope["_changed_copy"]
    is_plain = all(field.init and field.default_factory is MISSING for field in own)
    if is_plain and len(own) >= _MIN_FIELDS_FOR_INIT and not hasattr(kind, "__post_init__"):
        for name in ("__defaults__", "__kwdefaults__", "__annotations__", "__qualname__"):
            setattr(scope["__init__"], name, getattr(target.__init__, name))
        target.__init__ = scope["__init__"]
    return kind


def changed_copy(value: T, changes: Iterable[tuple[str, Any]]) -> T:
    """Return a copy of an object of a `fast_pickle` class, with the named fields replaced."""
    copy: T = value._changed_copy(changes)  # type: ignore[attr-defined] # added by fast_pickle
    return copy
