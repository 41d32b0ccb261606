"""The record of binary log readers that may have received transactions which did not survive a failover."""

from __future__ import annotations

from services.model.advice import Command, Prose
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.model.tags import EXPOSED_READERS
from services.model.value import Value


class Exposure(Value, frozen=True, kw_only=True):
    server: InstanceKey
    """The old master."""
    cluster_id: str
    readers: tuple[str, ...]
    gtids: tuple[str, ...]
    """One set for each failover. They are not merged, because the server may have reused their numbers."""
    tables: tuple[str, ...] = ()

    @property
    def reason(self) -> str:
        tables = f", in {name_list(self.tables, 20)}" if self.tables else ""
        return (
            f"{', '.join(self.readers)} read the binary log of {self.server}, which had transactions that "
            f"its successor lacks ({' and '.join(self.gtids)}{tables}): such a reader may hold rows that no "
            "longer exist, and silently skips new transactions that reuse those GTIDs"
        )

    @property
    def remedy(self) -> str:
        return Prose(
            "give each reader a new snapshot from a new position, or reload it if it is a replica; then run ",
            Command("untag", self.server, f"-t {EXPOSED_READERS}"),
        )

    def __str__(self) -> str:
        return f"{self.reason}; {self.remedy}"
