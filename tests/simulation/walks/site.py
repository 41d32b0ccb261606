"""The servers of a simulated walk, whose data can be restored, replaced and copied.

Each bit is a row. A GTID is only a row's name, and a restored server reuses it for another row.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any

from services.model.instance import ThreadState
from services.planning.plan import SemiSync
from tests.simulation.recoveries import polls
from tests.simulation.recoveries.gtids import uuid_of
from tests.simulation.recoveries.servers import Server, Servers, lossless
from tests.trials.scenario import MASTER
from tests.trials.walks.walk import Walk

CLIENTS = 3
_DATA = (
    "number", "uuid", "logged", "executed", "retrieved", "applied", "purged", "gaps", "unlogged", "source",
    "source_uuid", "receiver", "applier", "is_stranger", "earlier_logs",
)  # fmt: skip
_POLLED = attrgetter(
    "logged", "retrieved", "read_only", "source", "receiver", "applier", "semi_sync", "acknowledges",
    "started_at",
)  # fmt: skip
_DEFAULT_TIMEOUT_MS = 10_000


@dataclass(slots=True, eq=False, kw_only=True)
class Host(Server):
    """An address, with the server that runs there now."""

    uuid: int
    source_uuid: int = 0
    unlogged: int = 0
    """Rows that a binary log filter kept from the replicas."""
    is_stranger: bool = False
    is_avoided: bool = False
    """It is a replica that the DBA left writable, so clients do not use it."""
    in_group: bool = False
    displaced: Host | None = None
    """The original member, while an unrelated server (a stranger) has its address."""
    earlier_logs: tuple[int, ...] = ()
    """Its transactions at the end of each earlier binary log. A restart begins a new one."""

    @property
    def rows(self) -> int:
        return (self.logged | self.holds) & ~self.gaps | self.unlogged

    @property
    def takes_writes(self) -> bool:
        return self.is_responsive and not (self.read_only or self.is_avoided or self.is_stranger)

    @property
    def replicates(self) -> bool:
        return self.is_responsive and self.receiver is self.applier is ThreadState.RUNNING

    def load(self, data: Host) -> None:
        """Replace the server's data directory."""
        for name in _DATA:
            setattr(self, name, getattr(data, name))


@dataclass(frozen=True, slots=True)
class Written:
    at: float
    connection: tuple[str, float, int]


class Site(Servers):
    def __init__(self, walk: Walk, now: Callable[[], float]) -> None:
        super().__init__(mariadb=walk.flavour == "mariadb")
        self.walk, self.now, self.wait_count = walk, now, int(walk.cluster.durability != "async")
        self.written: dict[int, Written] = {}
        self.myisam = 0
        self.hosts: dict[str, Host] = {}
        self._numbers = 0
        for at, name in enumerate(walk.cluster.names):
            host = self.hosts[name] = self._blank(f"db{at}{name}")
            self.by_key[host.key] = host
        for replica in walk.cluster.replicas:
            self.hosts[replica.name].point_to(self.hosts[replica.source])
        for host in self.hosts.values():
            self._read_options(host, is_master=host is self.hosts[MASTER])
        self.hosts[MASTER].read_only = False

    def _blank(self, name: str) -> Host:
        self._numbers += 1
        return Host(
            name=name,
            number=self._numbers,
            uuid=self._numbers,
            is_mariadb=self.gtids.mariadb,
            relay_log_recovery=self.walk.cluster.relay_log_recovery,
        )

    @property
    def configured_semi_sync(self) -> SemiSync | None:
        """The source-side semi-sync settings that the DBA gives the master of an unmanaged cluster."""
        timeout = replace(lossless(1), timeout_ms=_DEFAULT_TIMEOUT_MS)
        return {"lossless": lossless(1), "timeout": timeout}.get(self.walk.cluster.durability)

    @property
    def is_clone_incomplete(self) -> bool:
        """Whether a rebuild uses CLONE, as on MySQL, although there is a MyISAM table."""
        return self.walk.schema == "MyISAM" and not self.gtids.mariadb

    def _read_options(self, host: Host, *, is_master: bool) -> None:
        is_configured = not self.walk.is_managed and not host.is_stranger
        host.semi_sync = self.configured_semi_sync if is_configured and is_master else None
        host.acknowledges = is_configured and bool(self.wait_count)

    # Clients and replication

    def write(self, server: Host, domain: int = 0) -> int:
        busy = {self.written[row].connection[2] for row in server.waiting}
        row = self._new_row(server)
        idle = sorted({*range(CLIENTS)} - busy)
        client = idle[len(self.written) % len(idle)]
        self.written[row] = Written(self.now(), (server.name, server.started_at, client))
        server.logged |= row
        server.waiting[row] = set()
        return row

    def _new_row(self, host: Host) -> int:
        return self.gtids.new(host.number if host.is_mariadb else host.uuid, host.logged)

    def write_unlogged(self, host: Host) -> None:
        host.unlogged |= self.gtids.new(0, 0)  # the GTID is never shown

    def can_commit(self, host: Host) -> bool:
        """Return whether a client's commit on the host would be acknowledged now."""
        return host.takes_writes and (
            not host.is_lossless
            or any(
                replica.connected_to_acknowledge
                and replica.is_responsive
                and self.are_linked(replica.name, host.name)
                for replica in self.connected_to(host)
            )
        )

    def refuses(self, source: Host, replica: Host) -> bool:
        ahead = replica.holds & ~self.gtids.with_same_gtids(source.logged)
        if ahead and source.is_mariadb:  # it looks for the replica's last GTID in its binary log
            is_ahead = bool(source.logged) and ahead.bit_length() == replica.holds.bit_length()
        else:
            is_ahead = bool(ahead) and uuid_of(source.uuid) in self.gtids.text(ahead)
        return is_ahead or super().refuses(source, replica)

    def _receive(self, replica: Host, source: Host, now: float) -> None:
        if replica.is_mariadb and replica.receiver is ThreadState.RUNNING and self.refuses(source, replica):
            replica.receiver = ThreadState.OTHER  # a source that was empty has begun its own sequence
        super()._receive(replica, source, now)
        if replica.receiver is ThreadState.RUNNING and replica.silent_since is None:
            replica.source_uuid = source.uuid

    # Power and data directories

    def take_down(self, host: Host) -> None:
        if host.is_up:
            host.earlier_logs += (host.logged,)
        host.is_up = False
        host.executed |= host.logged
        host.waiting.clear()
        for replica in self.connected_to(host):
            if self.are_linked(replica.name, host.name):
                replica.receiver = ThreadState.OTHER

    def boot(self, host: Host, *, is_master: bool, writable: bool = False) -> None:
        for replica in self.connected_to(host):  # the restart broke their connections
            replica.receiver = ThreadState.OTHER
        host.starts_read_only, host.is_avoided, host.is_refused = not writable, False, False
        self.restart(host, self.now())
        self._read_options(host, is_master=is_master)

    def restore(self, host: Host, backup: Host, *, keeps_uuid: bool) -> None:
        host.load(backup)
        if not keeps_uuid:
            host.uuid, host.purged = self._blank("").uuid, backup.logged

    def install_empty_server(self, host: Host) -> None:
        host.load(replace(self._blank(""), number=host.number))

    def renumber(self, host: Host) -> None:
        host.number = self._blank("").number

    def install_stranger(self, host: Host) -> None:
        host.displaced = copy.copy(host)
        host.load(replace(self._blank(""), is_stranger=True))
        host.logged = host.executed = self._new_row(host)
        self.written[host.logged] = Written(self.now(), (host.name, 0.0, 0))

    def remove_stranger(self, host: Host) -> None:
        assert host.displaced is not None
        host.load(host.displaced)
        host.displaced = None

    def wipe(self, host: Host) -> None:
        for replica in self.connected_to(host):
            replica.start_receiver()
        host.forget_source()
        host.logged = host.executed = host.applied = host.purged = host.unlogged = host.gaps = 0

    def copy_data(self, donor: Host, host: Host, *, by_clone: bool) -> None:
        """Give the host the donor's tables, and no binary logs. CLONE leaves MyISAM tables empty."""
        host.forget_source()
        host.logged = host.executed = host.applied = host.purged = donor.executed
        host.gaps = donor.gaps | donor.executed & self.myisam * by_clone
        host.unlogged, host.is_stranger, host.earlier_logs = donor.unlogged, False, ()

    # Polls

    def summary(self) -> object:
        """Return a value that changes whenever a poll would show a change."""
        return [(self.connect_outcome(host), bool(host.waiting), _POLLED(host)) for host in self]

    def facts(self, host: Host) -> dict[str, Any]:
        facts = polls.facts(self, host, self.now())
        facts |= {"server_id": host.number, "started_at": int(host.started_at) + 1000}
        log = f"binlog.{len(host.earlier_logs) + 1:06}"
        facts["self_coordinates"] = replace(facts["self_coordinates"], log_file=log)
        if not host.is_mariadb:
            has_connected = host.source is not None and host.source_uuid
            facts["server_uuid"] = uuid_of(host.uuid)
            facts["master_uuid"] = uuid_of(host.source_uuid) if has_connected else ""
        return facts

    def constants(self, host: Host) -> dict[str, Any]:
        """Return the settings that a walk never changes, beyond those of `polls.template`."""
        group = {"is_galera_node": True} if host.is_mariadb else {"group_state": "ONLINE"}
        return {
            "sync_binlog": 1,
            "sync_relay_log": 1 if self.walk.sync_relay_log else 10_000,
            "semi_sync_priority": 0,
            "binlog_filters": "ignore_db=local" * (self.walk.schema == "binlog filter"),
            **(group if host.in_group else {}),
        }
