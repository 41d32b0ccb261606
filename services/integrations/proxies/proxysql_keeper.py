"""Reconciles one ProxySQL server: reads its runtime rows, corrects any differences, and verifies them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from services.host.host_addresses import HostAddresses
from services.integrations.proxies.hostgroups import (
    OFFLINE_HARD,
    SHUNNED,
    Hostgroups,
    Names,
    Rows,
    find_owning_cluster,
    hold_readers,
    hold_writers,
    is_draining,
    release_writers,
    route_to_master,
    with_draining_readers,
)
from services.integrations.proxies.proxysql_admin import MonitoredHostgroups, ProxySQLAdmin, ProxySQLError
from services.integrations.proxies.proxysql_advice import configuration_warnings
from services.integrations.publish.current_masters import CurrentMasters, wait_for_change
from services.integrations.publish.masters import PublishedMaster
from services.model.keys import InstanceKey

_CHECK_SECONDS = 5.0
_AGAIN_SECONDS = 1.0
_ADVICE_SECONDS = 30.0
_DRAIN_POLL_SECONDS = 0.005

Claims = Mapping[Hostgroups, Sequence[PublishedMaster]]
"""Maps the hostgroups of one proxy to the masters of the clusters that are configured to use them."""


class WriterRouting(Enum):
    """The desired routing of the clients that write to a cluster."""

    FOLLOW = auto()
    """Clients are routed to the master once it is confirmed to be writable."""
    WAIT = auto()
    WAIT_BY_WEIGHT = auto()
    AWAIT_RESTART = auto()
    """Clients wait for a restarting master. That may take long, so other changes are saved meanwhile."""
    GO_BACK = auto()
    """No replica was promoted, so the routing from before the pause is restored."""
    GO_ON = auto()
    """The master has just been made writable, so clients are routed to it without confirmation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeeperContext:
    """The dependencies that all keepers share. ``writers`` takes a cluster ID."""

    masters: CurrentMasters
    addresses: HostAddresses
    writers: Callable[[str], WriterRouting]
    named: Callable[[], Collection[InstanceKey]]
    is_leader: Callable[[], bool]
    report: Callable[[str], None]


class ProxySQLKeeper:
    """Keeps the hostgroups of one proxy in the desired state. Use it from a single event loop."""

    def __init__(self, admin: ProxySQLAdmin, claims: Callable[[], Claims], around: KeeperContext) -> None:
        self.name = admin.name
        self.problems: tuple[str, ...] = ()
        self.advice: tuple[str, ...] = ()
        self._advice_due = 0.0
        self._admin, self._claims, self._context = admin, claims, around
        self._lock = asyncio.Lock()
        self._owners: dict[Hostgroups, str] = {}
        self._names: Names = {}
        self._is_saved = True
        self._awaits_master = False

    def manages_cluster(self, cluster_id: str) -> bool:
        """Return whether the proxy was reachable at the last check and has managed rows for this cluster."""
        return cluster_id in self._owners.values()

    async def run(self) -> None:
        """Reconcile the proxy periodically and whenever a master changes, until cancelled."""
        with self._context.masters.subscribe() as changed, contextlib.closing(self._admin):
            while True:
                changed.clear()
                await self.arrange()
                await self._check_configuration()
                seconds = _AGAIN_SECONDS if self.problems or self._awaits_master else _CHECK_SECONDS
                await wait_for_change(changed, seconds)

    async def arrange(self) -> None:
        """Bring the proxy to the desired state. Record failures in ``problems``, and report each once."""
        async with self._lock:
            if not self._context.is_leader():
                self.problems, self.advice, self._owners = (), (), {}
                return
            try:
                problems = await self._reconcile()
            except ProxySQLError as error:
                problems, self._owners = [f"{error}; its clients will not follow a failover"], {}
            before, self.problems = self.problems, tuple(f"{self.name} {text}" for text in problems)
        for text in self.problems:
            if text not in before:
                self._context.report(text)
        if before and not self.problems:
            self._context.report(f"{self.name} is in sync with the current masters again")

    async def _check_configuration(self) -> None:
        if not self._owners or time.monotonic() < self._advice_due or self._holds_clients():
            return
        self._advice_due = time.monotonic() + _ADVICE_SECONDS
        with contextlib.suppress(ProxySQLError):  # `arrange` reports it
            async with self._lock:
                advice = await configuration_warnings(
                    self._admin, self._context.named(), self._context.addresses
                )
            before, self.advice = self.advice, tuple(f"{self.name} {text}" for text in advice)
            for text in self.advice:
                if text not in before:
                    self._context.report(text)

    async def drain(self, cluster_id: str) -> bool:
        """Wait until no writer connection of the cluster is in use. Return False if that is not confirmed."""
        await self.arrange()
        while writers := {groups.writer for groups, owner in self._owners.items() if owner == cluster_id}:
            if self._context.writers(cluster_id) is not WriterRouting.WAIT:
                break
            try:
                async with self._lock:
                    if all(hostgroup not in writers for hostgroup, _ in await self._admin.rows_in_use()):
                        return True
            except ProxySQLError:
                break
            await asyncio.sleep(_DRAIN_POLL_SECONDS)
        return False

    async def drain_reader(self, server: InstanceKey, deadline: float) -> bool:
        """Wait until no reader connection to a server is in use. Return False if that is not confirmed."""
        await self.arrange()
        readers = {groups.reader for groups in self._owners if groups.reader is not None}
        places = {(reader, name) for reader in readers for name, key in self._names.items() if key == server}
        with contextlib.suppress(ProxySQLError):
            while time.monotonic() < deadline:
                async with self._lock:
                    if places.isdisjoint(await self._admin.rows_in_use()):
                        return True
                await asyncio.sleep(10 * _DRAIN_POLL_SECONDS)
        return False

    async def _reconcile(self, *, is_repeated: bool = False) -> list[str]:
        monitored = await self._admin.monitored_hostgroups()
        current = await self._admin.configured(monitored)
        claims = {_effective_pair(groups, monitored): claiming for groups, claiming in self._claims().items()}
        names = self._names = await self._resolve_names(current, claims)
        problems, owners = [], {}
        for groups, claiming in claims.items():
            owner = _why_unmanageable(groups, monitored) or find_owning_cluster(
                current, groups, names, claiming
            )
            if isinstance(owner, str):
                problems.append(owner)
            else:
                owners[groups] = owner
        self._owners = {groups: owner.cluster_id for groups, owner in owners.items()}
        wanted = await self._plan_rows([row for row in current if not is_draining(row)], names, owners)
        wanted = await self._with_draining(current, wanted, owners)
        problems += _offline_masters(wanted, names, owners)
        if is_repeated or _changed_groups(current, wanted):  # the first plan is still in the memory table
            # Rewrite all managed hostgroups, because loading also activates leftovers of interrupted changes.
            ours = {hg for groups in owners for hg in (groups.writer, groups.reader) if hg is not None}
            # ProxySQL's monitor changes only the runtime, and loading must not revert its changes.
            await self._admin.prepare(wanted, ours | monitored.tables.keys())
            try:
                is_outdated = not is_repeated and await self._has_new_writer((*current, *wanted), monitored)
                if not self._context.is_leader():
                    return problems
                if not is_outdated:
                    self._is_saved = False
                    await self._admin.load()
            finally:
                await self._admin.reset_spare_writers(wanted)
            if is_outdated:
                return await self._reconcile(is_repeated=True)
            if not _is_loaded(current, wanted, await self._admin.configured(monitored), monitored):
                raise ProxySQLError("did not keep the loaded servers: is another program changing them?")
            self._report_writer_changes(current, wanted, owners)
        # Do not save while clients are held: disk I/O would prolong the pause, and a restart should end it.
        if not self._is_saved and not self._holds_clients():
            await self._admin.save()
            self._is_saved = True
        return problems

    async def _has_new_writer(self, expected: Rows, monitored: MonitoredHostgroups) -> bool:
        """Return whether the monitor has added another writer, whose transactions a load would abort."""
        if not monitored.pairs:
            return False
        known = {(row.hostgroup, row.key) for row in expected}
        return any(
            row.hostgroup in monitored.pairs and (row.hostgroup, row.key) not in known
            for row in await self._admin.servers()
            if row.status != OFFLINE_HARD
        )

    async def _with_draining(self, current: Rows, wanted: Rows, owned: Iterable[Hostgroups]) -> Rows:
        in_use = await self._admin.rows_in_use() if any(map(is_draining, current)) else set()
        readers = {groups.reader for groups in owned if groups.reader is not None}
        return with_draining_readers(current, wanted, readers, in_use)

    def _holds_clients(self) -> bool:
        return any(map(self._is_held, self._owners.values()))

    def _is_held(self, cluster_id: str) -> bool:
        return self._context.writers(cluster_id) in (WriterRouting.WAIT, WriterRouting.WAIT_BY_WEIGHT)

    async def _plan_rows(
        self, rows: Rows, names: Names, owners: Mapping[Hostgroups, PublishedMaster]
    ) -> Rows:
        masters, writers = self._context.masters, self._context.writers
        unconfirmed = {
            owner.key
            for groups, owner in owners.items()
            if writers(owner.cluster_id) is WriterRouting.FOLLOW
            and owner.is_verified
            and _changed_groups(rows, route_to_master(rows, groups, names, owner))
        }
        answers = await asyncio.gather(*map(masters.confirm, unconfirmed))
        confirmed = {key for key, answer in zip(unconfirmed, answers, strict=True) if answer}
        self._awaits_master = confirmed != unconfirmed
        for groups, owner in owners.items():
            # The master and the desired state may both have changed during the confirmation.
            master, state = masters.get(owner.cluster_id) or owner, writers(owner.cluster_id)
            if self._is_held(master.cluster_id) or state is WriterRouting.AWAIT_RESTART:
                rows = hold_writers(
                    rows, groups, names, master.key, by_weight=state is WriterRouting.WAIT_BY_WEIGHT
                )
            elif state is WriterRouting.GO_BACK:
                rows = release_writers(rows, groups, names, master.key)
            elif state is WriterRouting.GO_ON or master.key in confirmed:
                rows = route_to_master(rows, groups, names, master)
            rows = hold_readers(rows, groups, names, master)
        return rows

    async def _resolve_names(self, rows: Rows, claims: Claims) -> Names:
        """Map the proxy's addresses to known servers, even if one side uses IPs and the other hostnames."""
        clusters = {master.cluster_id: master for claiming in claims.values() for master in claiming}
        names = {name: key for master in clusters.values() for name, key in master.names.items()}
        hostgroups = {number for groups in claims for number in (groups.writer, groups.reader)}
        unknown = {row.key for row in rows if row.hostgroup in hostgroups} - names.keys()
        if not unknown:
            return names
        addresses = self._context.addresses
        await addresses.look_up(*{key.hostname for key in (*unknown, *names)}, awaits_known=False)
        by_ip = {(ip, name.port): key for name, key in names.items() for ip in addresses.known(name.hostname)}
        for name in unknown:
            servers = {
                by_ip[ip, name.port] for ip in addresses.known(name.hostname) if (ip, name.port) in by_ip
            }
            if len(servers) == 1:
                names[name] = servers.pop()
        return names

    def _report_writer_changes(self, before: Rows, after: Rows, hostgroups: Iterable[Hostgroups]) -> None:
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
                moved = f"hostgroup {groups.writer} now routes to {new} instead of {old or 'no server'}"
                self._context.report(f"{self.name}: {moved}")


def _effective_pair(groups: Hostgroups, monitored: MonitoredHostgroups) -> Hostgroups:
    pair = monitored.pairs.get(groups.writer)
    return pair if pair is not None and groups.reader in (None, pair.reader) else groups


def _why_unmanageable(groups: Hostgroups, monitored: MonitoredHostgroups) -> str:
    """Return an error if ProxySQL manages a hostgroup by other rules, which would undo our changes."""
    for number in () if groups.is_monitored else (groups.writer, groups.reader):
        if number is not None and number in monitored.tables:
            return (
                f"manages hostgroup {number} itself ({monitored.tables[number]}), so orchestray leaves it "
                "alone: configure the same pair of hostgroups as in mysql_replication_hostgroups, or none"
            )
    return ""


def _offline_masters(rows: Rows, names: Names, owners: Mapping[Hostgroups, PublishedMaster]) -> list[str]:
    return [
        f"has the master {row.key} set to {row.status} in hostgroup {row.hostgroup} by an administrator: "
        "set it to ONLINE in mysql_servers and run LOAD MYSQL SERVERS TO RUNTIME"
        for groups, master in owners.items()
        for row in rows
        if (row.hostgroup, names.get(row.key)) == (groups.writer, master.key)
        and row.status in (OFFLINE_HARD, SHUNNED)
    ]


def _is_loaded(before: Rows, wanted: Rows, after: Rows, monitored: MonitoredHostgroups) -> bool:
    """Return whether the change took effect, allowing for a next writer that the monitor already added."""
    if not _normalize(wanted) - _normalize(before) <= _normalize(after):
        return False
    return not (_changed_groups(before, wanted) & _changed_groups(after, wanted)) - monitored.tables.keys()


def _changed_groups(left: Rows, right: Rows) -> set[int]:
    return {hostgroup for hostgroup, *_ in _normalize(left) ^ _normalize(right)}


def _normalize(rows: Rows) -> set[tuple[int, InstanceKey, str, int, str]]:
    """Normalize rows for comparison. ProxySQL collapses repeated spaces in statements, even in a comment."""
    return {(row.hostgroup, row.key, row.status, row.weight, " ".join(row.comment.split())) for row in rows}
