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

INCOMPLETE_COPY = "incomplete-copy"
INCOMPLETE_REWIND = "incomplete-rewind"
NEEDS_ACCEPT_LOSS = "rebuild-needs-accept-loss"
UNSAVED_DATA = "rebuild-cannot-save"
SKIPPED_TRANSACTION = "differs-from-master"
UNVERIFIED_TABLES = "unverified-tables"
EXPOSED_READERS = "exposed-readers"
MISSING_CHANNEL = "missing-external-channel"
FAILED_RECONNECT = "did-not-reconnect"
RAISED_LIMITS = "raised-limits"
RETIRED = "retired"
_NEGATION_PREFIXES = ("~", "!")


@dataclass(frozen=True, slots=True)
class EffectiveTag:
    """A tag that holds a state of its server. The manual lists the texts."""

    name: str
    field: str
    """The field of ``Instance`` that shows the tag, or "" if a record of its own does."""
    meaning: str
    effect: str
    empty_value: str | None = None
    """If set, the field gets the tag's value, or this in place of an empty one. Otherwise it is a flag."""

    def field_value(self, value: str | None) -> str | bool:
        """``value`` is None if the server lacks the tag."""
        if self.empty_value is None:
            return value is not None
        return "" if value is None else value or self.empty_value


EFFECTIVE_TAGS = (
    EffectiveTag(
        INCOMPLETE_COPY,
        "has_incomplete_copy",
        "The server may lack data after a rebuild",
        "It is not promoted, serves no reads, and is no donor",
    ),
    EffectiveTag(
        INCOMPLETE_REWIND,
        "is_half_rewound",
        f"Its data may not match its GTIDs after a rewind. It has `{INCOMPLETE_COPY}` too",
        "It cannot rejoin",
    ),
    EffectiveTag(
        NEEDS_ACCEPT_LOSS,
        "needs_accept_loss",
        "Its last rebuild was refused, because CLONE would leave tables empty",
        "The advised `rebuild` has `--accept-loss`",
    ),
    EffectiveTag(
        UNSAVED_DATA,
        "unsaved_data",
        "Its last check found data that a rebuild cannot save. The value is the reason",
        "The advice to rebuild it says so, and names `--accept-loss`",
        empty_value="",
    ),
    EffectiveTag(
        SKIPPED_TRANSACTION,
        "has_skipped_transaction",
        "The replica has skipped a transaction",
        "It is no donor, and the last to be promoted",
    ),
    EffectiveTag(
        UNVERIFIED_TABLES,
        "unverified_tables",
        "The old master crashed with the non-transactional tables that the value names",
        "It is no donor, and the last to be promoted",
        empty_value="unknown",
    ),
    EffectiveTag(
        EXPOSED_READERS,
        "",
        "Readers of the old master's binary log may have received transactions that were then lost",
        "It has a warning that names them",
    ),
    EffectiveTag(
        MISSING_CHANNEL,
        "missing_sources",
        "A promotion could not create the channels to the external sources that the value names",
        "The master has a warning",
        empty_value="",
    ),
    EffectiveTag(
        FAILED_RECONNECT,
        "has_failed_reconnect",
        "The replica has not replicated since orchestray restarted its IO thread. The value is that time",
        "Optional restarts of the other replicas' IO threads wait",
    ),
    EffectiveTag(
        RAISED_LIMITS,
        "has_raised_limits",
        "Its connection limits were raised while commits waited. The value displays the limits",
        "The leader restores them",
    ),
    EffectiveTag(
        RETIRED,
        "is_retired",
        "The server was removed for good",
        "It is discovered again only if it replicates",
    ),
)
TAG_FIELDS = tuple(tag.field for tag in EFFECTIVE_TAGS if tag.field)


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
