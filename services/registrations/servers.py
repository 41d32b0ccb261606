"""Requests that set a server's promotion rule, downtime, maintenance or virtual hostname."""

from __future__ import annotations

from dataclasses import dataclass

from services.host.times import add_seconds
from services.model.downtime_kinds import DowntimeKind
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
from services.store.attribute_records import DOWNTIME_KINDS

DEFAULT_SECONDS = 600
"""The duration of maintenance, and the default duration of a downtime."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterCandidate(Request[None]):
    """Sets a promotion rule (prefer, neutral, prefer_not or must_not) for CandidateInstanceExpireMinutes."""

    key: InstanceKey
    rule: str

    async def carry_out(self, context: RequestContext) -> None:
        rule = CandidateRule(
            key=checked_key(self.key),
            promotion_rule=self.rule,
            last_suggested=context.now,
            expires_at=add_seconds(context.now, context.settings.CandidateInstanceExpireMinutes * 60.0),
        )
        entry = context.entry("register-candidate", self.rule, key=self.key, by=self.by)
        await context.store.registrations.register_candidate(rule, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginDowntime(Request[None]):
    """Starts a downtime, replacing any active one. If ``seconds`` is 0, it lasts DEFAULT_SECONDS."""

    key: InstanceKey
    owner: str
    reason: str
    seconds: int = 0
    kind: DowntimeKind = DowntimeKind.OPERATOR

    async def carry_out(self, context: RequestContext) -> None:
        downtime = Downtime(
            key=checked_key(self.key),
            owner=checked_name(self.owner, "the owner"),
            reason=checked_text(self.reason, "the reason"),
            begins_at=context.now,
            ends_at=add_seconds(context.now, self.seconds or DEFAULT_SECONDS),
        )
        entry = context.entry("begin-downtime", downtime.summary, key=self.key, by=self.by)
        kind = DowntimeKind.REBUILD if await _renews_rebuild(context, downtime) else self.kind
        await DOWNTIME_KINDS.put(context.store, downtime.key, downtime.reason, kind)
        await context.store.registrations.begin_downtime(downtime, entry)
        context.events.append(entry)


async def _renews_rebuild(context: RequestContext, new: Downtime) -> bool:
    """Return whether this only prolongs the downtime of an unfinished rebuild."""
    kinds = await DOWNTIME_KINDS.read(context.store, {new.key: new.reason})
    return kinds[new.key] is DowntimeKind.REBUILD and any(
        (old.key, old.reason) == (new.key, new.reason)
        for old in await context.store.registrations.downtimes(context.now)
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class EndDowntime(Request[bool]):
    """Ends a server's downtime. The result is True if the server was downtimed."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        entry = context.entry("end-downtime", "downtime ended", key=self.key, by=self.by)
        return context.add_event(
            entry, if_true=await context.store.registrations.end_downtime(self.key, entry)
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginMaintenance(Request[int]):
    """Starts maintenance. The result is the maintenance ID, or 0 if the server is already in maintenance."""

    key: InstanceKey
    owner: str
    reason: str

    async def carry_out(self, context: RequestContext) -> int:
        maintenance = Maintenance(
            key=checked_key(self.key),
            owner=checked_name(self.owner, "the owner"),
            reason=checked_text(self.reason, "the reason"),
            begins_at=context.now,
            ends_at=add_seconds(context.now, DEFAULT_SECONDS),
        )
        message = f"owner: {self.owner}, reason: {self.reason}"
        entry = context.entry("begin-maintenance", message, key=self.key, by=self.by)
        number = await context.store.registrations.begin_maintenance(maintenance, entry)
        return context.add_event(entry, if_true=number)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndMaintenance(Request[bool]):
    """Ends a server's maintenance. The result is True if the server was in maintenance."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        return await _end_maintenance(context, self.key, self.by)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndMaintenanceById(Request[bool]):
    """Ends the maintenance with the given ID. The result is True if it was active."""

    number: int

    async def carry_out(self, context: RequestContext) -> bool:
        active = await context.store.registrations.maintenances(context.now)
        key = next((maintenance.key for maintenance in active if maintenance.id == self.number), None)
        return key is not None and await _end_maintenance(context, key, self.by, self.number)


async def _end_maintenance(
    context: RequestContext, key: InstanceKey, by: str, number: int | None = None
) -> bool:
    entry = context.entry("end-maintenance", "maintenance ended", key=key, by=by)
    was_active = await context.store.registrations.end_maintenance(key, entry, number=number)
    return context.add_event(entry, if_true=was_active)


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterUnresolve(Request[None]):
    """Makes replicas connect to the server by a virtual hostname, for ExpiryHostnameResolvesMinutes."""

    key: InstanceKey
    hostname: str
    warning: str = ""
    """The reason why replicas might be unable to use the hostname."""

    async def carry_out(self, context: RequestContext) -> None:
        unresolve = HostnameUnresolve(
            hostname=checked_key(self.key).hostname,
            unresolved_hostname=checked_host(self.hostname, "the virtual name"),
            registered_at=context.now,
            expires_at=add_seconds(
                context.now, 60.0 * max(1, context.settings.ExpiryHostnameResolvesMinutes)
            ),
        )
        message = f"{self.hostname} (warning: {self.warning})" if self.warning else self.hostname
        entry = context.entry("register-hostname-unresolve", message, key=self.key, by=self.by)
        await context.store.registrations.register_unresolve(unresolve, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterUnresolve(Request[bool]):
    """Removes a server's virtual hostname. The result is True if one was registered."""

    key: InstanceKey

    async def carry_out(self, context: RequestContext) -> bool:
        host = self.key.hostname
        message = f"removed the virtual hostname of {host}"
        entry = context.entry("deregister-hostname-unresolve", message, key=self.key, by=self.by)
        return context.add_event(
            entry, if_true=await context.store.registrations.deregister_unresolve(host, entry)
        )
