"""Keeps one ProxySQL as it should be: reads what is in force, changes what differs, and reads it back."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from services.integrations.proxies.hostgroups import (
    OFFLINE_HARD,
    SHUNNED,
    Hostgroups,
    Names,
    Rows,
    held,
    led_to,
    owner_of,
    released,
)
from services.integrations.proxies.proxysql_admin import Monitored, ProxySQLAdmin, ProxySQLError
from services.integrations.proxies.proxysql_advice import advice_for
from services.integrations.publish.current_masters import CurrentMasters, next_change
from services.integrations.publish.host_addresses import HostAddresses
from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

__all__ = ["Claims", "Keeper", "Surroundings", "Writers"]

_CHECK_SECONDS = 5.0
_AGAIN_SECONDS = 1.0
_ADVICE_SECONDS = 30.0
_DRAIN_POLL_SECONDS = 0.005

Claims = Mapping[Hostgroups, Sequence[PublishedMaster]]
"""For hostgroups of one proxy, the clusters whose settings name them."""


class Writers(Enum):
    """What is wanted for the clients that write to a cluster."""

    FOLLOW = auto()
    """They reach the master, once that is confirmed."""
    WAIT = auto()
    WAIT_BY_WEIGHT = auto()
    GO_BACK = auto()
    """Nobody was promoted: as before they had to wait."""
    GO_ON = auto()
    """The master was opened a moment ago, and needs no confirmation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What all keepers share. ``writers`` takes the id of a cluster."""

    masters: CurrentMasters
    addresses: HostAddresses
    writers: Callable[[str], Writers]
    named: Callable[[], Collection[InstanceKey]]
    acts: Callable[[], bool]
    report: Callable[[str], None]


class Keeper:
    """Belongs to one event loop."""

    def __init__(self, admin: ProxySQLAdmin, claims: Callable[[], Claims], around: Surroundings) -> None:
        self.name = admin.name
        self.problems: tuple[str, ...] = ()
        self.advice: tuple[str, ...] = ()
        self._advice_due = 0.0
        self._admin, self._claims, self._around = admin, claims, around
        self._turn = asyncio.Lock()
        self._owners: dict[Hostgroups, str] = {}
        self._is_saved = True
        self._awaits_master = False

    def serves(self, cluster_id: str) -> bool:
        """Whether it answered last time, and has hostgroups of this cluster that are ours to change."""
        return cluster_id in self._owners.values()

    async def run(self) -> None:
        """For ever."""
        with self._around.masters.following() as changed, contextlib.closing(self._admin):
            while True:
                changed.clear()
                await self.arrange()
                await self._advise()
                seconds = _AGAIN_SECONDS if self.problems or self._awaits_master else _CHECK_SECONDS
                await next_change(changed, seconds)

    async def arrange(self) -> None:
        """Have it as it should be now; what keeps it from that is in ``problems``, and is reported once."""
        async with self._turn:
            if not self._around.acts():
                self.problems, self.advice, self._owners = (), (), {}
                return
            try:
                found = await self._arrange()
            except ProxySQLError as error:
                found, self._owners = [f"{error}; its clients will not follow a failover"], {}
            before, self.problems = self.problems, tuple(f"{self.name} {text}" for text in found)
        for text in self.problems:
            if text not in before:
                self._around.report(text)
        if before and not self.problems:
            self._around.report(f"{self.name} follows the masters again")

    async def _advise(self) -> None:
        if (
            not self._owners
            or time.monotonic() < self._advice_due
            or any(map(self._is_held, self._owners.values()))
        ):
            return
        self._advice_due = time.monotonic() + _ADVICE_SECONDS
        with contextlib.suppress(ProxySQLError):  # `arrange` reports it
            async with self._turn:
                found = await advice_for(self._admin, self._around.named(), self._around.addresses)
            before, self.advice = self.advice, tuple(f"{self.name} {text}" for text in found)
            for text in self.advice:
                if text not in before:
                    self._around.report(text)

    async def drain(self, cluster_id: str) -> bool:
        """Returns when no client uses a writer of this cluster any more; False if that cannot be known."""
        await self.arrange()
        while writers := {groups.writer for groups, owner in self._owners.items() if owner == cluster_id}:
            if self._around.writers(cluster_id) is not Writers.WAIT:
                break
            try:
                async with self._turn:
                    if not await self._admin.connections_in_use(writers):
                        return True
            except ProxySQLError:
                break
            await asyncio.sleep(_DRAIN_POLL_SECONDS)
        return False

    async def _arrange(self) -> list[str]:
        found, monitored = await self._admin.configured(), await self._admin.monitored()
        claims = {_as_monitored(groups, monitored): claiming for groups, claiming in self._claims().items()}
        names = await self._names(found, claims)
        problems, owners = [], {}
        for groups, claiming in claims.items():
            owner = _why_not_ours(groups, monitored) or owner_of(found, groups, names, claiming)
            if isinstance(owner, str):
                problems.append(owner)
            else:
                owners[groups] = owner
        self._owners = {groups: owner.cluster_id for groups, owner in owners.items()}
        wanted = await self._wanted(found, names, owners)
        problems += _out_of_service(wanted, names, owners)
        if _differing(found, wanted):
            # All that are ours: loading also puts in force what an interrupted change has left in them.
            ours = {one for groups in owners for one in (groups.writer, groups.reader) if one is not None}
            # The monitor changes only the runtime, and loading must not undo that.
            await self._admin.prepare(wanted, ours | monitored.tables.keys())
            if not self._around.acts():
                return problems
            self._is_saved = False
            await self._admin.load()
            if not _is_loaded(found, wanted, await self._admin.configured(), monitored):
                raise ProxySQLError("has other servers than were loaded: does another program change them?")
            self._report_moves(found, wanted, owners)
        # Not while clients wait: the disk would make their pause longer, and a restart should end it.
        if not self._is_saved and not any(map(self._is_held, self._owners.values())):
            await self._admin.save()
            self._is_saved = True
        return problems

    def _is_held(self, cluster_id: str) -> bool:
        return self._around.writers(cluster_id) in (Writers.WAIT, Writers.WAIT_BY_WEIGHT)

    async def _wanted(self, rows: Rows, names: Names, owners: Mapping[Hostgroups, PublishedMaster]) -> Rows:
        masters, writers = self._around.masters, self._around.writers
        doubted = {
            one.key
            for groups, one in owners.items()
            if writers(one.cluster_id) is Writers.FOLLOW
            and one.is_verified
            and _differing(rows, led_to(rows, groups, names, one))
        }
        answers = await asyncio.gather(*map(masters.confirm, doubted))
        confirmed = {key for key, answer in zip(doubted, answers, strict=True) if answer}
        self._awaits_master = confirmed != doubted
        for groups, owner in owners.items():
            # Both may have changed while servers were asked.
            master, wish = masters.get(owner.cluster_id) or owner, writers(owner.cluster_id)
            if self._is_held(master.cluster_id):
                rows = held(rows, groups, names, master.key, by_weight=wish is Writers.WAIT_BY_WEIGHT)
            elif wish is Writers.GO_BACK:
                rows = released(rows, groups, names, master.key)
            elif wish is Writers.GO_ON or master.key in confirmed:
                rows = led_to(rows, groups, names, master)
        return rows

    async def _names(self, rows: Rows, claims: Claims) -> Names:
        """The proxy may have an address for a server that is known by name here, or the other way round."""
        clusters = {one.cluster_id: one for claiming in claims.values() for one in claiming}
        names = {name: key for one in clusters.values() for name, key in one.names.items()}
        hostgroups = {number for groups in claims for number in (groups.writer, groups.reader)}
        unknown = {row.key for row in rows if row.hostgroup in hostgroups} - names.keys()
        if not unknown:
            return names
        addresses = self._around.addresses
        await addresses.look_up(*{key.hostname for key in (*unknown, *names)}, awaits_known=False)
        at = {(ip, name.port): key for name, key in names.items() for ip in addresses.known(name.hostname)}
        for name in unknown:
            servers = {at[ip, name.port] for ip in addresses.known(name.hostname) if (ip, name.port) in at}
            if len(servers) == 1:
                names[name] = servers.pop()
        return names

    def _report_moves(self, before: Rows, after: Rows, hostgroups: Iterable[Hostgroups]) -> None:
        for groups in hostgroups:
            old, new = (
                ", ".join(
                    str(row.key)
                    for row in rows
                    if row.hostgroup == groups.writer and row.status != OFFLINE_HARD
                )
                for rows in (before, after)
            )
            if old != new:
                moved = f"hostgroup {groups.writer} leads to {new} in place of {old or 'no server'}"
                self._around.report(f"{self.name}: {moved}")


def _as_monitored(groups: Hostgroups, monitored: Monitored) -> Hostgroups:
    pair = monitored.pairs.get(groups.writer)
    return pair if pair is not None and groups.reader in (None, pair.reader) else groups


def _why_not_ours(groups: Hostgroups, monitored: Monitored) -> str:
    """Two that move the writer by different rules would undo each other's work."""
    for number in () if groups.is_monitored else (groups.writer, groups.reader):
        if number is not None and number in monitored.tables:
            return (
                f"moves the servers of hostgroup {number} itself ({monitored.tables[number]}), so orchestray "
                "does not: configure the same pair of hostgroups as in mysql_replication_hostgroups, or none"
            )
    return ""


def _out_of_service(rows: Rows, names: Names, owners: Mapping[Hostgroups, PublishedMaster]) -> list[str]:
    return [
        f"has the master {row.key} as {row.status} in hostgroup {row.hostgroup}, as an administrator set it: "
        "set it ONLINE in mysql_servers and load them"
        for groups, master in owners.items()
        for row in rows
        if (row.hostgroup, names.get(row.key)) == (groups.writer, master.key)
        and row.status in (OFFLINE_HARD, SHUNNED)
    ]


def _is_loaded(before: Rows, wanted: Rows, after: Rows, monitored: Monitored) -> bool:
    """The monitor may have added the next writer already."""
    if not _facts(wanted) - _facts(before) <= _facts(after):
        return False
    return not (_differing(before, wanted) & _differing(after, wanted)) - monitored.tables.keys()


def _differing(one: Rows, other: Rows) -> set[int]:
    """The hostgroups in which they differ."""
    return {hostgroup for hostgroup, *_ in _facts(one) ^ _facts(other)}


def _facts(rows: Rows) -> set[tuple[int, InstanceKey, str, int, str]]:
    """ProxySQL joins runs of blanks in statements, also in a comment."""
    return {(row.hostgroup, row.key, row.status, row.weight, " ".join(row.comment.split())) for row in rows}
