"""Declares configuration keys as dataclass fields with metadata.

The classes that declare keys have no ``__init__`` or ``__eq__``; only ``Settings`` has them. Generating these
methods for every class would slow down the start of the command line client.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from typing import Any

from services.config.kinds import Kind, SecretText

_META = "key"

UNSUPPORTED = "orchestray does not support this"


@dataclass(frozen=True, slots=True)
class Key:
    """The metadata of a configuration key, as listed in ``docs/reference/configuration.md``."""

    name: str
    group: str
    """The heading under which the documentation lists the key."""
    kind: Kind[Any]
    default: Any
    meaning: str
    unit: str
    restart: bool
    """A change takes effect only when the service is restarted."""
    own: bool
    """Whether the key is specific to orchestray."""
    never: str
    """The reason why the key has no effect, or empty if it has an effect."""

    @property
    def is_secret(self) -> bool:
        return isinstance(self.kind, SecretText)


def key[T](
    kind: Kind[T],
    default: T,
    meaning: str = "",
    *,
    group: str = "",
    unit: str = "",
    restart: bool = False,
    own: bool = False,
    never: str = "",
) -> T:
    """Declare a field of a settings class. The return type lets mypy check the field against its kind.

    Pass ``group`` only for the first key of a group; the following keys inherit it.
    """
    return field(
        default=default, metadata={_META: (group, (kind, default, meaning, unit, restart, own, never))}
    )


def declared_keys(settings_class: type[Any]) -> Iterator[Key]:
    group = ""
    for entry in fields(settings_class):
        new_group, attributes = entry.metadata[_META]
        group = new_group or group
        yield Key(entry.name, group, *attributes)
