"""Writes objects as JSON text, fast enough for lists of a thousand servers with a hundred fields each."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from operator import attrgetter, itemgetter
from typing import Any

from api.wire.fields import AgeField, Constant, DerivedField, Field

__all__ = ["JsonWriter"]

_VOLATILE, _AGE = "\0", "\1"
"""Placeholders for volatile and time-dependent fields. They cannot occur in JSON, which escapes them."""


class JsonWriter:
    """Writes a table of fields as JSON text in three passes, whose results the caller can cache.

    The first pass writes the stable fields, which change only with the object's state. The second adds the
    volatile fields (``moving``), and the third adds the time-dependent fields.

    Constants are written into a template once. Fields that share a codec are fetched and encoded together,
    and the results are then put back in table order.
    """

    __slots__ = ("_ages", "_groups", "_moving", "_order", "_singles", "_template")

    def __init__(
        self, fields: Sequence[Field | DerivedField | AgeField], moving: Collection[str] = ()
    ) -> None:
        self._ages = [field for field in fields if isinstance(field, AgeField)]
        plain = [field for field in fields if not isinstance(field, AgeField)]
        self._moving = [field for field in plain if field.name in moving]
        assert len(self._moving) == len(moving)
        constants = {
            field.name: field.text(None)
            for field in plain
            if isinstance(field, DerivedField) and isinstance(field.compute, Constant)
        }
        fixed = constants | dict.fromkeys(moving, _VOLATILE) | {field.name: _AGE for field in self._ages}
        self._template = (
            "{" + ",".join(f'"{field.name}":{fixed.get(field.name, "%s")}' for field in fields) + "}"
        )
        assert self._template.count("%") == len(fields) - len(fixed)

        lasting = [field for field in plain if field.name not in fixed]
        by_writer: dict[Callable[[Any], str], list[Field]] = {}
        for field in lasting:
            if isinstance(field, Field):
                by_writer.setdefault(field.codec.text, []).append(field)
        # attrgetter returns a tuple only if it is given at least two attributes.
        groups = {write: group for write, group in by_writer.items() if len(group) > 1}
        self._groups = [
            (write, attrgetter(*(field.attribute for field in group))) for write, group in groups.items()
        ]
        grouped: list[Field | DerivedField] = [field for group in groups.values() for field in group]
        self._singles = [field for field in lasting if field not in grouped]
        written = [*grouped, *self._singles]
        self._order = itemgetter(*(written.index(field) for field in lasting))

    def lasting(self, source: object) -> list[str]:
        """Write the stable fields, and return the text split at the positions of the volatile fields."""
        texts: list[str] = []
        for write, attributes in self._groups:
            texts.extend(map(write, attributes(source)))
        texts.extend([field.text(source) for field in self._singles])
        text: str = self._template % self._order(texts)
        return text.split(_VOLATILE)

    def moved(self, lasting: Sequence[str], source: object) -> list[str]:
        """Insert the volatile fields, and return the text split at the time-dependent fields."""
        texts = [lasting[0]]
        for field, piece in zip(self._moving, lasting[1:], strict=True):
            texts += (field.text(source), piece)
        return "".join(texts).split(_AGE)

    def add_time_fields(self, moved: Sequence[str], source: object, now: float | None = None) -> str:
        """Insert the time-dependent fields, and return the complete JSON text."""
        texts = [moved[0]]
        for field, piece in zip(self._ages, moved[1:], strict=True):
            texts += (field.text(source, now), piece)
        return "".join(texts)
