"""Small records that are stored as JSON in host attributes."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

import msgspec

from services.host.times import utc_now
from services.model.records.declined_repair import DeclinedRepair
from services.model.records.exposure import Exposure
from services.model.records.registrations import HostAttribute
from services.model.records.replication_logins import LoginHistory, LoginTest
from services.model.tags import EXPOSED_READERS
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


LOGIN_HISTORIES = AttributeRecords("replication-logins", LoginHistory)
LOGIN_TESTS = AttributeRecords("replication-login-test", LoginTest)
DECLINED_REPAIRS = AttributeRecords("declined-repair", DeclinedRepair)
TOKEN_REVOCATIONS = AttributeRecords("tokens-revoked", int)
"""By owner, the Unix time up to which access tokens are revoked."""
EXPOSURES = AttributeRecords(EXPOSED_READERS, Exposure)
CLUSTER_ALIAS = "cluster-alias"
"""Its value is plain text."""

_RECORDS = (LOGIN_HISTORIES, LOGIN_TESTS, DECLINED_REPAIRS, TOKEN_REVOCATIONS, EXPOSURES)
_OWN_NAMES = frozenset({CLUSTER_ALIAS, *(records.name for records in _RECORDS)})


def is_own_attribute(name: str) -> bool:
    """Return whether the name is that of orchestray's own records, which the API must not expose."""
    return name.strip().lower() in _OWN_NAMES
