"""Requests that switch automatic recoveries off and on, for one cluster or for all."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from services.host.times import shifted
from services.model.records.registrations import RecoveriesOff
from services.registrations.request import Request, RequestContext, checked_name, checked_text

__all__ = ["SwitchRecoveriesOff", "SwitchRecoveriesOn"]


def _of(cluster: str) -> str:
    return f"of cluster {cluster}" if cluster else "of all clusters"


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchRecoveriesOff(Request[None]):
    """In place of an earlier one. ``seconds`` 0: until they are switched on."""

    affects_recoveries: ClassVar[bool] = True

    cluster_id: str = ""
    """Empty: of all clusters."""
    cluster: str = ""
    """Its name, for the audit."""
    owner: str = ""
    reason: str = ""
    seconds: int = 0

    async def carry_out(self, context: RequestContext) -> None:
        off = RecoveriesOff(
            cluster_id=self.cluster_id,
            owner=checked_name(self.owner, "the owner") if self.owner else "",
            reason=checked_text(self.reason, "the reason") if self.reason else "",
            begins_at=context.now,
            ends_at=shifted(context.now, self.seconds) if self.seconds else "",
        )
        message = f"automatic recoveries {_of(self.cluster)} are switched off{off.details}"
        entry = context.entry("disable-recoveries", message, by=self.by)
        await context.store.registrations.disable_recoveries(off, entry)
        context.events.append(entry)


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchRecoveriesOn(Request[bool]):
    """True if they were off."""

    affects_recoveries: ClassVar[bool] = True

    cluster_id: str = ""
    cluster: str = ""

    async def carry_out(self, context: RequestContext) -> bool:
        message = f"automatic recoveries {_of(self.cluster)} are switched on"
        entry = context.entry("enable-recoveries", message, by=self.by)
        registrations = context.store.registrations
        return context.add_event(entry, if_true=await registrations.enable_recoveries(self.cluster_id, entry))
