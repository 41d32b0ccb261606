"""An enabled event of the event scheduler."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, order=True)
class ScheduledEvent:
    schema: str = ""
    name: str = ""

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"
