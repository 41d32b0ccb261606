"""Value types for secrets and read-only maps, which a plain ``str`` or ``dict`` would not protect."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import MappingProxyType


class Secret:
    """A string whose value is available only through ``reveal()``.

    It is deliberately not a ``str``: formatting, joining, logging or JSON encoding gives ``***`` or fails.
    ``bool(secret)`` is true if the secret is set.
    """

    __slots__ = ("__text",)

    def __init__(self, text: str = "") -> None:
        self.__text = text

    def reveal(self) -> str:
        """Return the plain text. Use it only for connections, never in a log or a response."""
        return self.__text

    def __bool__(self) -> bool:
        return bool(self.__text)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Secret):
            return NotImplemented
        return self.__text == other.__text

    def __hash__(self) -> int:
        return hash((Secret, self.__text))

    def __repr__(self) -> str:
        return "Secret('***')" if self else "Secret('')"

    def __str__(self) -> str:
        return "***" if self else ""

    def __reduce__(self) -> tuple[type[Secret], tuple[str]]:
        return Secret, (self.__text,)  # settings are pickled for other processes


class FrozenMap[V](Mapping[str, V]):
    """A read-only, hashable map that can be pickled (``MappingProxyType`` cannot)."""

    __slots__ = ("_items",)

    def __init__(self, items: Mapping[str, V] | None = None) -> None:
        self._items: Mapping[str, V] = MappingProxyType(dict(items or {}))

    def __getitem__(self, key: str) -> V:
        return self._items[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __hash__(self) -> int:
        return hash(frozenset(self._items.items()))

    def __repr__(self) -> str:
        return repr(dict(self._items))

    def __reduce__(self) -> tuple[type[FrozenMap[V]], tuple[dict[str, V]]]:
        return FrozenMap, (dict(self._items),)
