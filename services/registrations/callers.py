"""Requests that record the API calls of users and the access tokens that they log in with."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import ClassVar

from services.host.times import add_seconds
from services.registrations.request import Request, RequestContext, checked_word
from services.store.attribute_records import TOKEN_REVOCATIONS

_CLOCK_SKEW_SECONDS = 3600
"""How long a used token is remembered after it expires, to allow for clock skew between nodes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditRequest(Request[None]):
    """Writes an API call that requests a change to the audit log. ``line`` holds its method and URL."""

    affects_topology: ClassVar[bool] = False

    line: str

    async def carry_out(self, context: RequestContext) -> None:
        await context.store.audit.add(context.entry("request", self.line, by=self.by))


@dataclass(frozen=True, slots=True, kw_only=True)
class UseToken(Request[bool]):
    """Marks an access token as used. The result is True only for the first use."""

    affects_topology: ClassVar[bool] = False

    token_id: str

    async def carry_out(self, context: RequestContext) -> bool:
        until = add_seconds(context.now, context.settings.AccessTokenUseExpirySeconds + _CLOCK_SKEW_SECONDS)
        entry = context.entry("access-token", "logged in", by=self.by)
        return context.add_event(entry, if_true=await context.store.tokens.use(self.token_id, until, entry))


@dataclass(frozen=True, slots=True, kw_only=True)
class RevokeTokens(Request[None]):
    """Revokes the access tokens that have been created for an owner so far, with their cookies."""

    affects_topology: ClassVar[bool] = False

    owner: str

    async def carry_out(self, context: RequestContext) -> None:
        owner = checked_word(self.owner, "the owner")
        await TOKEN_REVOCATIONS.put(context.store, owner, int(time.time()))
        entry = context.entry("access-token", f"revoked the tokens of {owner}", by=self.by)
        await context.store.audit.add(entry)
        context.events.append(entry)
