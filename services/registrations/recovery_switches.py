"""Requests that disable and enable automatic recoveries, for one cluster or globally."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from services.host.times import add_seconds
from services.model.records.registrations import RecoveriesDisabled
from services.registrations.request import Request, RequestContext, checked_name, checked_text


def _scope(cluster: str) -> str:
    return f"of cluster {cluster}" if cluster else "of all clusters"


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchRecoveriesOff(Request[None]):
    """Disables automatic recoveries, replacing any earlier request. If ``seconds`` is 0, it never expires."""

    affects_recoveries: ClassVar[bool] = True

    cluster_id: str = ""
    """Empty if the request applies to all clusters."""
    cluster: str = ""
    """The cluster name to write to the audit log."""
    owner: str = ""
    reason: str = ""
    seconds: int = 0

    async def carry_out(self, context: RequestContext) -> None:
        off = RecoveriesDisabled(
            cluster_id=self.cluster_id,
            owner=checked_name(self.owner, "the owner") if self.owner else "",
            reason=checked_text(self.reason, "the reason") if self.reason else "",
            begins_at=context.now,
            ends_at=add_seconds(context.now, self.seconds) if self.seconds else "",
        )
        message = f"automatic recoveries {_scope(self.cluster)} are switched off{off.details}"
        entry = context.entry("disable-recoveries", message, by=self.by)
        await context.store.registrations.disable_recoveries(off, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchRecoveriesOn(Request[bool]):
    """Enables automatic recoveries. The result is True if they were disabled."""

    affects_recoveries: ClassVar[bool] = True

    cluster_id: str = ""
    cluster: str = ""

    async def carry_out(self, context: RequestContext) -> bool:
        message = f"automatic recoveries {_scope(self.cluster)} are switched on"
        entry = context.entry("enable-recoveries", message, by=self.by)
        registrations = context.store.registrations
        return context.add_event(entry, if_true=await registrations.enable_recoveries(self.cluster_id, entry))
