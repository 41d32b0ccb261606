"""Field types for the tables that list the fields of an API object in orchestrator's order."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from api.wire.codecs import Codec


@dataclass(frozen=True, slots=True)
class Field:
    """A field whose value is an attribute of the source object."""

    name: str
    codec: Codec
    attribute: str
    is_historic: bool = False
    """True if this is the legacy name of a value that also has a newer name."""

    def value(self, source: object) -> Any:
        return self.codec.encode(getattr(source, self.attribute))

    def text(self, source: object) -> str:
        return self.codec.text(getattr(source, self.attribute))


@dataclass(frozen=True, slots=True)
class DerivedField:
    """A field that is computed from the source object and ignored when JSON is parsed."""

    name: str
    compute: Callable[[Any], Any]
    codec: Codec

    def value(self, source: object) -> Any:
        return self.codec.encode(self.compute(source))

    def text(self, source: object) -> str:
        return self.codec.text(self.compute(source))


@dataclass(frozen=True, slots=True)
class AgeField:
    """A field that also depends on the time. ``now`` is the snapshot time, or None without a snapshot."""

    name: str
    compute: Callable[[Any, float | None], Any]
    codec: Codec

    def value(self, source: object, now: float | None) -> Any:
        return self.codec.encode(self.compute(source, now))

    def text(self, source: object, now: float | None) -> str:
        return self.codec.text(self.compute(source, now))


@dataclass(frozen=True, slots=True)
class Constant:
    """A `DerivedField.compute` function that always returns the same value."""

    value: Any

    def __call__(self, _source: object) -> Any:
        return self.value
