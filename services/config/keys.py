"""How one key of the configuration is declared: a dataclass field that carries what is known of the key.

The classes that declare keys have neither ``__init__`` nor ``__eq__``. ``Settings`` has both for all of them;
to generate them for each class would delay the start of the command line client.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from typing import Any, TypeVar

from services.config.kinds import Kind, SecretText

__all__ = ["UNSUPPORTED", "Key", "declared_keys", "key"]

T = TypeVar("T")
_META = "key"

UNSUPPORTED = "orchestray does not support this"


@dataclass(frozen=True, slots=True)
class Key:
    """What is known of a key besides its value. ``docs/configuration.md`` shows all of it."""

    name: str
    group: str
    """Heading under which the documentation lists it."""
    kind: Kind[Any]
    default: Any
    meaning: str
    unit: str
    restart: bool
    """A change takes effect only when the service is restarted."""
    own: bool
    """orchestrator does not know it."""
    never: str
    """Why it has no effect; empty if it has one."""

    @property
    def is_secret(self) -> bool:
        return isinstance(self.kind, SecretText)


def key(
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
    """Declare a field of a settings class; typed as its value, so that mypy compares both.

    ``group`` is given with the first key of a group, and holds for those that follow.
    """
    return field(
        default=default, metadata={_META: (group, (kind, default, meaning, unit, restart, own, never))}
    )


def declared_keys(settings_class: type[Any]) -> Iterator[Key]:
    """The keys that a settings class declares, in order."""
    group = ""
    for entry in fields(settings_class):
        begins, known = entry.metadata[_META]
        group = begins or group
        yield Key(entry.name, group, *known)
