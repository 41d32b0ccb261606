"""Small records that are stored as JSON in host attributes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from services.host.times import utc_now
from services.model.downtime_kinds import DowntimeKind
from services.model.keys import InstanceKey
from services.model.raised_limits import RaisedLimit
from services.model.records.declined_repair import DeclinedRepair
from services.model.records.exposure import Exposure
from services.model.records.old_formats import kind_from_reason, limits_from_tag
from services.model.records.proxies import KnownProxy
from services.model.records.registrations import HostAttribute
from services.model.records.replication_logins import LoginHistory, LoginTest
from services.model.tags import EXPOSED_READERS, RAISED_LIMITS
from services.store.store import Store


@dataclass(frozen=True)
class AttributeRecords[T]:
    """One record for each subject, such as a cluster id. The methods raise StoreError."""

    name: str
    kind: type[T]

    async def read(self, store: Store, subject: str | None = None) -> dict[str, T]:
        found = {}
        for attribute in await store.attributes.named(self.name, subject):
            with suppress(msgspec.DecodeError):  # a user's own attribute of that name
                found[attribute.hostname] = msgspec.json.decode(attribute.value, type=self.kind)
        return found

    async def put(self, store: Store, subject: str, record: T) -> None:
        """Store the record, unless it is stored already."""
        if (await self.read(store, subject)).get(subject) != record:
            value = msgspec.json.encode(record, enc_hook=str).decode()
            await store.attributes.put(
                HostAttribute(hostname=subject, name=self.name, value=value, submitted_at=utc_now())
            )


@dataclass(frozen=True)
class DisplayedStates[T]:
    """A server's state that a text displays, such as a downtime's reason. The methods raise StoreError.

    A record holds both, and applies for as long as the server has that text. Store it before the text.
    ``from_old_text`` converts a text that an earlier release wrote without a record.
    """

    records: AttributeRecords[tuple[str, T]]
    from_old_text: Callable[[str], T]

    async def read(self, store: Store, texts: Mapping[InstanceKey, str]) -> dict[InstanceKey, T]:
        subject = str(*texts) if len(texts) == 1 else None
        records, states = await self.records.read(store, subject) if texts else {}, {}
        for key, text in texts.items():
            record = records.get(str(key))
            states[key] = record[1] if record and record[0] == text else self.from_old_text(text)
        return states

    async def put(self, store: Store, key: InstanceKey, text: str, state: T) -> None:
        """Store the state. An empty one needs a record only if the text would otherwise have an effect."""
        if state != self.from_old_text("") or (await self.read(store, {key: text}))[key] != state:
            await self.records.put(store, str(key), (text, state))


DOWNTIME_KINDS = DisplayedStates(
    AttributeRecords("downtime-kind", tuple[str, DowntimeKind]), kind_from_reason
)
LIMITS = DisplayedStates(AttributeRecords(RAISED_LIMITS, tuple[str, dict[str, RaisedLimit]]), limits_from_tag)
LOGIN_HISTORIES = AttributeRecords("replication-logins", LoginHistory)
LOGIN_TESTS = AttributeRecords("replication-login-test", LoginTest)
DECLINED_REPAIRS = AttributeRecords("declined-repair", DeclinedRepair)
TOKEN_REVOCATIONS = AttributeRecords("tokens-revoked", int)
"""By owner, the Unix time up to which access tokens are revoked."""
EXPOSURES = AttributeRecords(EXPOSED_READERS, Exposure)
PROXIES = AttributeRecords("following-proxies", tuple[KnownProxy, ...])
CLUSTER_ALIAS = "cluster-alias"
"""Its value is plain text."""

_RECORDS = (LOGIN_HISTORIES, LOGIN_TESTS, DECLINED_REPAIRS, TOKEN_REVOCATIONS, EXPOSURES, PROXIES)
_OWN_NAMES = frozenset(
    {CLUSTER_ALIAS, RAISED_LIMITS, DOWNTIME_KINDS.records.name, *(records.name for records in _RECORDS)}
)


async def read_raised_limits(store: Store, key: InstanceKey) -> dict[str, RaisedLimit]:
    """Return the limits that the leader has to restore. Removing their tag gives that up."""
    texts = {tag.key: tag.value for tag in await store.tags.tags(key) if tag.name == RAISED_LIMITS}
    return (await LIMITS.read(store, texts)).get(key, {})


def is_own_attribute(name: str) -> bool:
    """Return whether the name is that of orchestray's own records, which the API must not expose."""
    return name.strip().lower() in _OWN_NAMES
