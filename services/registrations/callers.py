"""Requests about callers of the API: what they asked for, and the tokens with which they logged in."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from services.host.times import shifted
from services.registrations.request import Request, RequestContext

__all__ = ["AuditRequest", "UseToken"]

_CLOCKS_SECONDS = 3600
"""A used token is remembered for so much longer than it is valid: the clocks of nodes may differ."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditRequest(Request[None]):
    """``line`` is method and address of a request for a change."""

    affects_topology: ClassVar[bool] = False

    line: str

    async def carry_out(self, context: RequestContext) -> None:
        await context.store.audit.add(context.entry("request", self.line, by=self.by))


@dataclass(frozen=True, slots=True, kw_only=True)
class UseToken(Request[bool]):
    """True the first time."""

    affects_topology: ClassVar[bool] = False

    token_id: str

    async def carry_out(self, context: RequestContext) -> bool:
        until = shifted(context.now, context.settings.AccessTokenUseExpirySeconds + _CLOCKS_SECONDS)
        entry = context.entry("access-token", "logged in", by=self.by)
        return context.add_event(entry, if_true=await context.store.tokens.use(self.token_id, until, entry))
