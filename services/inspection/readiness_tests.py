"""Tests on the leader, slowly and without locks, the logins that each cluster's next failover needs."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable

from services.changes.account_checks import AccountChecks
from services.changes.environments import dry_run_environment
from services.config import Settings, settings_for
from services.model.advice import merged
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.records.replication_logins import LoginTest, Occasion
from services.model.request_errors import RefusedError, UnavailableError
from services.model.topology.tree import Cluster, Topology
from services.monitoring.inventory import Inventory
from services.mysql.errors import MySQLError
from services.recovery.failover.outlooks import OutlookCache
from services.store.attribute_records import LOGIN_TESTS
from services.store.errors import StoreError
from services.store.store import Store

_INTERVAL_SECONDS = 20.0
_FLEET_INTERVAL_SECONDS = 100.0
"""The interval grows by a second for each cluster, up to this."""
_FIRST_ROUND_SECONDS = 40.0
_CATCH_UP_SECONDS = 2.0
_SETTLE_SECONDS = 3.0
"""A cluster is left alone for this long after a change of its servers, such as a failover."""
_CANDIDATES, _REPLICAS = 2, 3
"""Positions decide between equal candidates, so the runner-up is tested too."""


class _NoLease:
    """A lease that has always expired, so its sessions can only read."""

    setup, term, holder = "", 0, ""

    def remaining_seconds(self) -> float:
        return 0.0

    def superseded(self, where: InstanceKey) -> None:
        """Do nothing: there is no term to end."""

    def rivalled(self, where: InstanceKey) -> None:
        """Do nothing: there is no leader to pause."""


class ReadinessTests:
    """Call `run_due` once a second. ``outlooks`` are the verdict's, and ``node`` is this node's host name."""

    def __init__(
        self,
        store: Store,
        inventory: Inventory,
        outlooks: OutlookCache,
        settings: Callable[[], Settings],
        node: str,
    ) -> None:
        self._store, self._inventory, self._settings, self._node = store, inventory, settings, node
        self._outlooks = outlooks
        self._alike: dict[str, object] = {}
        """What the last test began with, if it found no failure and the same account on all replicas."""
        self._due: dict[str, tuple[Cluster, float]] = {}
        self._clusters: tuple[Cluster, ...] = ()
        self._configured: Settings | None = None
        self._ran_at = 0.0
        self._lock = asyncio.Lock()

    async def run_due(self) -> None:
        self._schedule(now := time.monotonic())
        due = sorted((at, name) for name, (_, at) in self._due.items() if at <= now)
        interval = min(max(_INTERVAL_SECONDS, len(self._due)), _FLEET_INTERVAL_SECONDS)
        elapsed, self._ran_at = min(now - self._ran_at, _CATCH_UP_SECONDS), now
        count = math.ceil(len(self._due) * elapsed / _FIRST_ROUND_SECONDS)
        clusters = [self._due[name][0] for _, name in due[:count]]
        for cluster in clusters:
            self._due[cluster.id] = cluster, now + _seconds_until_turn(cluster, now, interval)
        async with self._lock:
            await asyncio.gather(*map(self._test_if_possible, clusters))

    def _schedule(self, now: float) -> None:
        topology, settings = self._inventory.last_topology, self._settings()
        if topology.clusters == self._clusters and settings is self._configured:
            return
        known = self._due if settings is self._configured else {}
        self._due, self._clusters, self._configured = {}, topology.clusters, settings
        alike, self._alike = self._alike, {}
        for cluster in topology.clusters:
            if cluster.id in known and known[cluster.id][0] == cluster:
                self._due[cluster.id] = known[cluster.id]
                if cluster.id in alike:
                    self._alike[cluster.id] = alike[cluster.id]
            elif self._inventory.policy.analysis.tests_logins_of(cluster):
                self._due[cluster.id] = cluster, now + _SETTLE_SECONDS

    async def test_now(self, key: InstanceKey) -> LoginTest:
        """Test a server's cluster, even if its last login was refused. Raises NodeError."""
        cluster = self._inventory.last_topology.cluster_of(key)
        if cluster is None or not cluster.id or cluster.is_fragment:
            raise RefusedError(f"{key} is not in a cluster with replicas")
        if not settings_for(self._settings(), cluster.name, cluster.alias).TestReplicationLogins:
            raise RefusedError("nothing was tested: set TestReplicationLogins to true")
        try:
            async with self._lock:
                return await self._test(cluster, Occasion.REQUEST)
        except (MySQLError, StoreError) as error:
            raise UnavailableError(f"the test was not completed: {error}") from None

    async def _test_if_possible(self, cluster: Cluster) -> None:
        try:
            await self._test(cluster, Occasion.ROUTINE)
        except MySQLError, StoreError, RefusedError:  # other findings and the node's health report these
            return

    async def _test(self, cluster: Cluster, occasion: Occasion) -> LoginTest:
        topology, settings = self._inventory.last_topology, self._settings()
        master = topology.instances.get(cluster.master_key)
        if master is None or not master.is_last_check_valid or master.is_group_member:
            raise RefusedError(f"nothing was tested: {cluster.master_key} is unreachable, or in a group")
        replicas = _tested_replicas(master, topology)
        known = self._outlooks.last_prediction(cluster) if occasion is Occasion.ROUTINE else None
        rehearsal = (known or await self._outlooks.predict(cluster, topology, settings)).rehearsal
        candidates = [
            entry.key for entry in (rehearsal.decided.ranking if rehearsal else ()) if entry.promotable
        ]
        if not candidates or not replicas:
            raise RefusedError("nothing was tested: no replica could be promoted")
        env = dry_run_environment(settings_for(settings, cluster.name, cluster.alias), _NoLease())
        env.sessions.register_instances(replicas)
        checks = AccountChecks(env, self._store, cluster.id, self._node, occasion)
        best, (first, *others) = sorted(candidates[:_CANDIDATES]), replicas[:_REPLICAS]
        before = self._alike.pop(cluster.id, None) if occasion is Occasion.ROUTINE else None
        try:
            failures = [await checks.check_replica(key, first) for key in best]
            users = [(replica.key, replica.replication_user) for replica in replicas]
            seen = best, users, checks.accounts[first.key], frozenset(checks.untested)
            # While the replicas have the same account, any change of it shows in the first one's result.
            if seen == before and not any(failures) and master.login_test and not master.login_test.failure:
                self._alike[cluster.id] = seen
                return master.login_test
            failures += [await checks.check_replica(key, replica) for key in best for replica in others]
        finally:
            await env.sessions.close()
        failure = merged(failures)
        if checks.is_inconclusive and not failure and master.login_test and master.login_test.failure:
            return master.login_test
        if replicas[_REPLICAS:]:
            checks.untested.add(f"the accounts of only {_REPLICAS} of {len(replicas)} replicas were checked")
        result = LoginTest(
            master=master.key,
            failure=failure.cause,
            fix=failure.fix,
            untested=tuple(sorted(checks.untested)),
            passwordless=tuple(sorted(checks.passwordless)),
        )
        if result != master.login_test:
            await LOGIN_TESTS.put(self._store, cluster.id, result)
        if not failure and not checks.is_inconclusive and len(set(checks.accounts.values())) == 1:
            self._alike[cluster.id] = seen
        return result


def _seconds_until_turn(cluster: Cluster, now: float, interval: float) -> float:
    """Give each cluster its own moment in the interval, so that a fleet's tests are spread evenly."""
    if interval <= _FIRST_ROUND_SECONDS:
        return interval
    return interval - (now - hash(cluster.id) % int(interval)) % interval


def _tested_replicas(master: Instance, topology: Topology) -> list[Instance]:
    """Return the reachable replicas, first those that commits can depend on."""
    replicas = (replica for replica in topology.replicas_of(master.key) if replica.is_last_check_valid)
    return sorted(replicas, key=lambda replica: (not replica.semi_sync_replica_enabled, replica.key))
