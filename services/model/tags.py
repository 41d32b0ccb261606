"""Parses tag expressions and selects the servers that match them.

White space around names and values is ignored. An expression selects servers as follows::

    name             servers that have the tag, with any value
    name=value       servers that have the tag with that value
    ~name, !name     servers that lack the tag, but have at least one other tag
    ~name=value      servers that have the tag with a different value
    a,b              servers that match both terms
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from services.model.keys import InstanceKey
from services.model.records.registrations import InstanceTag

__all__ = [
    "EXPOSED_READERS",
    "FAILED_RECONNECT",
    "INCOMPLETE_COPY",
    "INCOMPLETE_REWIND",
    "MISSING_CHANNEL",
    "NEEDS_ACCEPT_LOSS",
    "RAISED_LIMITS",
    "RETIRED",
    "SKIPPED_TRANSACTION",
    "UNVERIFIED_TABLES",
    "InvalidTagError",
    "TagTerm",
    "matching_servers",
    "parse_expression",
    "parse_term",
]

INCOMPLETE_COPY = "incomplete-copy"
"""The tag of a server that may lack data after a rebuild. The server is never promoted or used as a donor."""
INCOMPLETE_REWIND = "incomplete-rewind"
"""The tag of a server whose data may not match its GTIDs. It has INCOMPLETE_COPY too, and cannot rejoin."""
NEEDS_ACCEPT_LOSS = "rebuild-needs-accept-loss"
"""The tag of a server whose rebuild was last refused because CLONE would leave tables empty."""
SKIPPED_TRANSACTION = "differs-from-master"
"""The tag of a replica that has skipped a transaction. It is no donor, and the last to be promoted."""
UNVERIFIED_TABLES = "unverified-tables"
"""The tag of an old master that crashed with non-transactional tables, which its value names."""
EXPOSED_READERS = "exposed-readers"
"""The tag of an old master whose binary log readers may have received transactions that were then lost."""
MISSING_CHANNEL = "missing-external-channel"
"""The tag of a master on which the channels to the external sources in its value could not be created."""
FAILED_RECONNECT = "did-not-reconnect"
"""The tag of a replica that has not replicated since orchestray restarted its IO thread, with that time."""
RAISED_LIMITS = "raised-limits"
"""The tag of a server whose connection limits were raised while its commits waited, with their values."""
RETIRED = "retired"
"""The tag of a server that was removed for good. It is rediscovered only if it replicates again."""
_NEGATION_PREFIXES = ("~", "!")


class InvalidTagError(ValueError):
    """Raised when a string is not a valid tag or tag expression."""


@dataclass(frozen=True, slots=True)
class TagTerm:
    """One condition in a tag expression. If not negated, it can also specify a tag to set or remove."""

    name: str
    value: str | None = None
    """The tag value, or None if the term has no value."""
    negated: bool = False

    def matches_tag(self, tag: InstanceTag) -> bool:
        """Return whether the tag has this term's name and, if given, its value. Negation is ignored."""
        return tag.name == self.name and self.value in (None, tag.value)

    def matches_server(self, tags: dict[str, str]) -> bool:
        if not self.negated:
            return self.name in tags and self.value in (None, tags[self.name])
        if self.value is None:
            return self.name not in tags
        return self.name in tags and tags[self.name] != self.value


def parse_term(text: str) -> TagTerm:
    """Parse ``name`` or ``name=value``, optionally prefixed with ``~`` or ``!``. Raises InvalidTagError."""
    stripped = text.strip()
    negated = stripped.startswith(_NEGATION_PREFIXES)
    name, equals, value = stripped[negated:].partition("=")
    name = name.strip()
    if not name or name.startswith(_NEGATION_PREFIXES):
        raise InvalidTagError(f"Unable to parse tag: {text!r}; write name or name=value")
    return TagTerm(name, value.strip() if equals else None, negated)


def parse_expression(text: str) -> tuple[TagTerm, ...]:
    """Parse a comma-separated list of terms. Raises InvalidTagError."""
    return tuple(parse_term(term) for term in text.split(","))


def matching_servers(tags: Iterable[InstanceTag], terms: Iterable[TagTerm]) -> tuple[InstanceKey, ...]:
    """Return the sorted keys of the servers that match all terms. A server without tags never matches."""
    by_key: defaultdict[InstanceKey, dict[str, str]] = defaultdict(dict)
    for tag in tags:
        by_key[tag.key][tag.name] = tag.value
    wanted = tuple(terms)
    return tuple(
        sorted(key for key, has in by_key.items() if all(term.matches_server(has) for term in wanted))
    )
