"""Audit messages that are parsed again later. The audit has one text column, so their wording is fixed."""

from __future__ import annotations

import re
from dataclasses import dataclass

_DOWNTIME = re.compile(r"owner: (.*?), reason: (.*), until (\S+?)(?:, by .*)?", re.DOTALL)
_TERM = re.compile(r"(.+) acts with term (\d+)")


@dataclass(frozen=True, slots=True)
class DowntimeStartedMessage:
    owner: str
    reason: str
    ends_at: str

    def encode(self) -> str:
        return f"owner: {self.owner}, reason: {self.reason}, until {self.ends_at}"

    @classmethod
    def decode(cls, message: str) -> DowntimeStartedMessage | None:
        match = _DOWNTIME.fullmatch(message)
        return cls(*match.groups()) if match else None


@dataclass(frozen=True, slots=True)
class TermStartedMessage:
    node: str
    term: int

    def encode(self) -> str:
        return f"{self.node} acts with term {self.term}"

    @classmethod
    def decode(cls, message: str) -> TermStartedMessage | None:
        match = _TERM.fullmatch(message)
        return cls(match[1], int(match[2])) if match else None
