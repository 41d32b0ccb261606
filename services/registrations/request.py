"""The base class of all registration requests, and validators for user input."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import ClassVar

from services.config import Settings
from services.host.times import utc_now
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AuditEntry
from services.model.request_errors import RefusedError
from services.store.schema import LONGEST_NAME, LONGEST_TEXT, LONGEST_WORD
from services.store.store import Store

AGREED_CHARACTERS_MAX = 300_000
"""The maximum size of one raft command, in characters."""


class RequestContext:
    def __init__(self, store: Store, settings: Settings) -> None:
        self.store = store
        self.settings = settings
        self.now = utc_now()
        self.events: list[AuditEntry] = []
        """The changes to publish in the node's event stream."""

    def entry(self, kind: str, message: str, *, key: InstanceKey = NO_KEY, by: str = "") -> AuditEntry:
        """Create an audit entry. ``by`` is the user who sent the request, if known."""
        return AuditEntry(
            at=self.now, type=kind, instance=key, message=f"{message}, by {by}" if by else message
        )

    def add_event[T](self, entry: AuditEntry, *, if_true: T) -> T:
        """Publish the entry as an event if the result ``if_true`` shows a change, and return that result."""
        if if_true:
            self.events.append(entry)
        return if_true


@dataclass(frozen=True, slots=True, kw_only=True)
class Request[R](ABC):
    """An idempotent request to change the registered data."""

    affects_topology: ClassVar[bool] = True
    """True if the request changes how instances or clusters are reported, which invalidates snapshots."""

    affects_recoveries: ClassVar[bool] = False
    """True if the Leader actor must be notified of the change immediately."""

    by: str = ""
    """The user who sent the request, as shown in the audit log."""

    @abstractmethod
    async def carry_out(self, context: RequestContext) -> R:
        """Execute the request. Raise RefusedError if it is invalid or forbidden, or StoreError on failure."""


def checked_name(text: str, what: str) -> str:
    """Validate the length of an owner, value or alias, which may be empty."""
    return _check_length(text, what, LONGEST_NAME)


def checked_word(text: str, what: str) -> str:
    """Validate the name of a tag, pool or attribute, and return it without surrounding whitespace."""
    word = _check_length(text.strip(), what, LONGEST_WORD)
    if not word:
        raise RefusedError(f"{what} is empty")
    return word


def checked_text(text: str, what: str) -> str:
    return _check_length(text, what, LONGEST_TEXT)


def checked_host(text: str, what: str = "the host name") -> str:
    host = _check_length(text, what, LONGEST_NAME)
    if not host or any(character.isspace() for character in host):
        raise RefusedError(f"{what} is empty or contains whitespace: {host!r}")
    return host


def checked_key(key: InstanceKey) -> InstanceKey:
    checked_host(key.hostname)
    return key


def _check_length(text: str, what: str, limit: int) -> str:
    if len(text) > limit:
        raise RefusedError(f"{what} has {len(text)} characters: the maximum is {limit}")
    return text
