"""Messages for operators that keep their commands, causes and fixes as values, so that no code parses text.

They are strings, and so fit wherever a message is only shown. Compose them with `Prose`, ``+`` or `joined`:
an f-string keeps only the text.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from services.model.advice_kinds import AdviceKind
from services.model.keys import NO_KEY, InstanceKey

if TYPE_CHECKING:
    from typing import Self


@dataclass(frozen=True, slots=True)
class Command:
    """A command of the client. ``server`` is its ``-i``, and ``other`` its ``-d``."""

    name: str
    server: InstanceKey = NO_KEY
    options: str = ""
    other: InstanceKey = NO_KEY

    @property
    def line(self) -> str:
        keys = (f"{flag} {key}" for flag, key in (("-i", self.server), ("-d", self.other)) if key != NO_KEY)
        return " ".join(filter(None, ("orchestray -c", self.name, *keys, self.options)))

    def __str__(self) -> str:
        return f"`{self.line}`"


class Prose(str):
    """A concatenation of text and commands."""

    parts: tuple[str | Command, ...]

    def __new__(cls, *parts: str | Command) -> Self:
        self = super().__new__(cls, "".join(map(str, parts)))
        self.parts = tuple(
            leaf for part in parts for leaf in (part.parts if isinstance(part, Prose) else [part])
        )
        return self

    def __add__(self, other: str) -> Prose:
        return Prose(self, other)

    def __radd__(self, other: str) -> Prose:
        return Prose(other, self)


class Advice(Prose):
    """What is wrong, and what to do about it. Either may be empty. ``kind`` identifies it to code."""

    cause: str
    fix: Prose
    kind: AdviceKind
    is_news: bool
    """Whether to log it as an event, which is False if it is transient or was logged elsewhere."""

    def __new__(
        cls, cause: str, *fix: str | Command, kind: AdviceKind = AdviceKind.NONE, is_news: bool = True
    ) -> Self:
        remedy = Prose(*fix)
        self = super().__new__(cls, cause, ": " if cause and remedy else "", remedy)
        self.cause, self.fix, self.kind, self.is_news = cause, remedy, kind, is_news
        return self

    def after(self, cause: str) -> Advice:
        """Return this advice with a more general cause in front."""
        return Advice(joined((cause, self.cause)), self.fix)

    def also(self, *fix: str | Command) -> Advice:
        """Return this advice with an addition to its fix."""
        return Advice(self.cause, self.fix, *fix)


NO_ADVICE = Advice("")


def joined(texts: Iterable[str], separator: str = "; ") -> Prose:
    """Join the texts, without empty and repeated ones."""
    return Prose(*[part for text in dict.fromkeys(filter(None, texts)) for part in (separator, text)][1:])


def merged(items: Iterable[Advice]) -> Advice:
    """Return one advice with all the causes and all the fixes."""
    found = [item for item in items if item]
    return (
        Advice(joined(item.cause for item in found), joined(item.fix for item in found))
        if found
        else NO_ADVICE
    )


def commands_of(text: str) -> list[Command]:
    return list(dict.fromkeys(part for part in Prose(text).parts if isinstance(part, Command)))
