"""Finds out whether MEMORY tables explain a server's errant transactions or its failed SQL thread."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from services.analysis.families import Family, families_of
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.memory_tables import MemoryLoss
from services.model.rejoin_state import errant_or_extra_gtids
from services.model.server_runs import is_same_run
from services.model.topology.tree import Topology
from services.monitoring.inventory import Inventory
from services.mysql.binlogs.binlog_dump import DumpError
from services.mysql.binlogs.memory_tables import prove_emptying, read_memory_tables
from services.mysql.connection import Login
from services.mysql.errors import MySQLError

_ROW_ERRORS = (1032, 1062)
_READ_SECONDS = 10.0
_RETRY_SECONDS = 60.0
_SWEEP_SECONDS = 30.0
"""A position alone can make a transaction errant, and causes no new analysis."""


class _Symptoms(NamedTuple):
    server: Instance
    errant: str
    error: str


class MemoryLosses:
    """Sets `Instance.memory_loss`. It reads a server only when its symptoms have changed."""

    def __init__(self) -> None:
        self._examined: dict[InstanceKey, _Symptoms] = {}
        self._losses: dict[InstanceKey, MemoryLoss | None] = {}
        self._retry_at: dict[InstanceKey, float] = {}
        self._position, self._sweep_at = -1, 0.0  # in the inventory's log of analysed clusters

    async def update(self, inventory: Inventory, login: Login) -> None:
        topology = inventory.last_topology
        families = self._due_families(inventory)
        suspects = {one.server.key: one for family in families for one in _symptoms_in(family, topology)}
        for key in (self._examined.keys() | self._retry_at.keys()) - suspects.keys():
            self._examined.pop(key, None)
            self._losses.pop(key, None)
            self._retry_at.pop(key, None)
            inventory.set_registered(key, memory_loss=None)
        for key, symptoms in suspects.items():
            if self._is_known(symptoms) or time.monotonic() < self._retry_at.get(key, 0.0):
                continue
            try:
                self._losses[key] = await _examine(symptoms, login)
                inventory.set_registered(key, memory_loss=self._losses[key])
                self._examined[key] = symptoms
            except MySQLError:
                self._retry_at[key] = time.monotonic() + _RETRY_SECONDS

    def _due_families(self, inventory: Inventory) -> list[Family]:
        """Return the clusters that have changed or have suspects, and now and then all of them."""
        analysed, topology = inventory.last_findings.clusters, inventory.last_topology
        changed, self._position = analysed.since(self._position), analysed.number
        if changed is None or time.monotonic() > self._sweep_at:
            self._sweep_at = time.monotonic() + _SWEEP_SECONDS
            return list(families_of(topology))
        trees = map(topology.cluster_of, (*self._examined, *self._retry_at))
        names = {*changed, *(tree.name for tree in trees if tree is not None)}
        families = families_of(topology) if names else ()
        return [family for family in families if any(tree.name in names for tree in family.trees)]

    def _is_known(self, now: _Symptoms) -> bool:
        """More errant transactions cannot clear a server that already had other ones."""
        before, loss = self._examined.get(now.server.key), self._losses.get(now.server.key)
        if before is None or before.error != now.error:
            return False
        is_refuted = bool(before.errant and now.errant) and not (loss and loss.gtids)
        is_same = is_refuted or before.errant == now.errant
        return is_same and is_same_run(before.server.started_at, now.server.started_at)


def _symptoms_in(family: Family, topology: Topology) -> Iterator[_Symptoms]:
    master_key = family.cluster.master_key
    for server in family.servers(topology):
        if server.key != master_key and server.is_last_check_valid and not server.in_group:
            error = server.last_sql_error if server.last_sql_errno in _ROW_ERRORS else ""
            if (errant := errant_or_extra_gtids(server, topology.instances.get(master_key))) or error:
                yield _Symptoms(server, errant, error)


async def _examine(symptoms: _Symptoms, login: Login) -> MemoryLoss | None:
    server, errant, error = symptoms
    found = await read_memory_tables(server.key, login)
    tables, gtids = set(), ""
    if errant and (found.tables or not found.is_complete or not server.is_mariadb):
        with suppress(DumpError):
            wanted = parse_gtids(errant, mariadb=server.is_mariadb)
            tables = set(await prove_emptying(server.key, login, wanted, found, timeout=_READ_SECONDS))
            gtids = errant
    failed = {table for table in (*found.tables, *tables) if f"on table {table};" in error}
    if not (gtids or failed):
        return None
    return MemoryLoss(tuple(sorted(tables | failed)), gtids, error if failed else "")
