"""Requests about single servers: promotion rule, downtime, maintenance, the name of a host."""

from __future__ import annotations

from dataclasses import dataclass

from services.host.times import shifted
from services.model.keys import InstanceKey
from services.model.records.registrations import CandidateRule, Downtime, HostnameUnresolve, Maintenance
from services.registrations.request import (
    Request,
    RequestContext,
    checked_host,
    checked_key,
    checked_name,
    checked_text,
)

__all__ = [
    "DEFAULT_SECONDS",
    "BeginDowntime",
    "BeginMaintenance",
    "DeregisterUnresolve",
    "EndDowntime",
    "EndMaintenance",
    "EndMaintenanceNumbered",
    "RegisterCandidate",
    "RegisterUnresolve",
]

DEFAULT_SECONDS = 600
"""Maintenance lasts so long, and a downtime without a duration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterCandidate(Request[None]):
    """``rule``: prefer, neutral, prefer_not or must_not; for CandidateInstanceExpireMinutes."""

    key: InstanceKey
    rule: str

    async def carry_out(self, context: RequestContext) -> None:
        rule = CandidateRule(
            key=checked_key(self.key),
            promotion_rule=self.rule,
            last_suggested=context.now,
            expires_at=shifted(context.now, context.settings.CandidateInstanceExpireMinutes * 60.0),
        )
        entry = context.entry("register-candidate", self.rule, key=self.key, by=self.by)
        await context.store.registrations.register_candidate(rule, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginDowntime(Request[None]):
    """In place of one that lasts. ``seconds`` 0: as long as maintenance."""

    key: InstanceKey
    owner: str
    reason: str
    seconds: int = 0

    async def carry_out(self, context: RequestContext) -> None:
        downtime = Downtime(
            key=checked_key(self.key),
            owner=checked_name(self.owner, "the owner"),
            reason=checked_text(self.reason, "the reason"),
            begins_at=context.now,
            ends_at=shifted(context.now, self.seconds or DEFAULT_SECONDS),
        )
        entry = context.entry("begin-downtime", downtime.summary, key=self.key, by=self.by)
        await context.store.registrations.begin_downtime(downtime, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndDowntime(Request[bool]):
    """True if there was one."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        entry = context.entry("end-downtime", "downtime ended", key=self.key, by=self.by)
        return context.add_event(
            entry, if_true=await context.store.registrations.end_downtime(self.key, entry)
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginMaintenance(Request[int]):
    """Its number; 0 if the server is in maintenance already."""

    key: InstanceKey
    owner: str
    reason: str

    async def carry_out(self, context: RequestContext) -> int:
        maintenance = Maintenance(
            key=checked_key(self.key),
            owner=checked_name(self.owner, "the owner"),
            reason=checked_text(self.reason, "the reason"),
            begins_at=context.now,
            ends_at=shifted(context.now, DEFAULT_SECONDS),
        )
        message = f"owner: {self.owner}, reason: {self.reason}"
        entry = context.entry("begin-maintenance", message, key=self.key, by=self.by)
        number = await context.store.registrations.begin_maintenance(maintenance, entry)
        return context.add_event(entry, if_true=number)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndMaintenance(Request[bool]):
    """True if there was one."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        return await _end_maintenance(context, self.key, self.by)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndMaintenanceNumbered(Request[bool]):
    """True if there was one."""

    number: int

    async def carry_out(self, context: RequestContext) -> bool:
        lasting = await context.store.registrations.maintenances(context.now)
        key = next((one.key for one in lasting if one.id == self.number), None)
        return key is not None and await _end_maintenance(context, key, self.by, self.number)


async def _end_maintenance(
    context: RequestContext, key: InstanceKey, by: str, number: int | None = None
) -> bool:
    entry = context.entry("end-maintenance", "maintenance ended", key=key, by=by)
    there_was = await context.store.registrations.end_maintenance(key, entry, number=number)
    return context.add_event(entry, if_true=there_was)


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterUnresolve(Request[None]):
    """Have replicas use ``hostname`` for the host of ``key``, for ExpiryHostnameResolvesMinutes."""

    key: InstanceKey
    hostname: str
    warning: str = ""
    """Why replicas may not be able to use the name."""

    async def carry_out(self, context: RequestContext) -> None:
        unresolve = HostnameUnresolve(
            hostname=checked_key(self.key).hostname,
            unresolved_hostname=checked_host(self.hostname, "the virtual name"),
            registered_at=context.now,
            expires_at=shifted(context.now, 60.0 * max(1, context.settings.ExpiryHostnameResolvesMinutes)),
        )
        message = f"{self.hostname} (warning: {self.warning})" if self.warning else self.hostname
        entry = context.entry("register-hostname-unresolve", message, key=self.key, by=self.by)
        await context.store.registrations.register_unresolve(unresolve, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterUnresolve(Request[bool]):
    """True if there was one."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        host = self.key.hostname
        message = f"{host} goes by its own name"
        entry = context.entry("deregister-hostname-unresolve", message, key=self.key, by=self.by)
        return context.add_event(
            entry, if_true=await context.store.registrations.deregister_unresolve(host, entry)
        )
