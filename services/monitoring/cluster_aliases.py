"""Persists cluster aliases, so that an alias does not move between clusters that suggest the same name.

Each alias is stored as an attribute of the cluster id, so it survives master changes and all nodes share it.
"""

from __future__ import annotations

from services.config import Settings
from services.host.times import utc_now
from services.model.advice import Command
from services.model.cluster import Cluster
from services.model.keys import NO_KEY
from services.model.plurals import name_list
from services.model.records.recoveries import AuditEntry, ReportEvent
from services.model.records.registrations import HostAttribute
from services.model.topology.tree import Topology
from services.monitoring.inventory import Inventory
from services.store.attribute_records import CLUSTER_ALIAS
from services.store.store import Store

_SAVE_BATCH_SIZE = 50


class ClusterAliases:
    """Tracks the alias of each cluster by cluster id. Conflicts are reported to operators via ``event``."""

    def __init__(self, store: Store, event: ReportEvent) -> None:
        self._store = store
        self._event = event
        self._current: dict[str, str] = {}
        self._saved: dict[str, str] = {}
        self._reported: frozenset[str] = frozenset()

    def of(self, cluster_id: str) -> str:
        return self._current.get(cluster_id, "")

    async def read(self) -> None:
        """Load the aliases from the store. Raises StoreError."""
        saved = await self._store.attributes.named(CLUSTER_ALIAS)
        self._saved = {attribute.hostname: attribute.value for attribute in saved}
        self._current = dict(self._saved)

    def mark_all_unsaved(self) -> None:
        """Mark all aliases as unsaved, because the store has lost data."""
        self._saved.clear()

    def take_over(self, topology: Topology) -> bool:
        """Update the aliases from a topology snapshot, and return whether any of them changed."""
        before = dict(self._current)
        for cluster in topology.clusters:
            if cluster.id and not cluster.is_fragment:
                self._current[cluster.id] = _alias_of(cluster, topology, self.of(cluster.id))
        return any(alias != before.get(cluster_id, "") for cluster_id, alias in self._current.items())

    async def save(self, topology: Topology) -> None:
        """Save the next batch of changed aliases and report new conflicts. Raises StoreError."""
        unsaved = [item for item in self._current.items() if self._saved.get(item[0], "") != item[1]]
        for cluster_id, alias in unsaved[:_SAVE_BATCH_SIZE]:
            await self._save(cluster_id, alias)
        await self._report_conflicts(alias_conflicts(topology))

    async def forget(self, cluster_id: str) -> None:
        """Remove a cluster's alias. Raises StoreError."""
        if self._current.pop(cluster_id, ""):
            await self._save(cluster_id, "")

    async def _save(self, cluster_id: str, alias: str) -> None:
        attribute = HostAttribute(
            hostname=cluster_id, name=CLUSTER_ALIAS, value=alias, submitted_at=utc_now()
        )
        await self._store.attributes.put(attribute)
        self._saved[cluster_id] = alias

    async def _report_conflicts(self, conflicts: tuple[str, ...]) -> None:
        """Report each conflict once, and again if it recurs after being resolved."""
        new, self._reported = [text for text in conflicts if text not in self._reported], frozenset(conflicts)
        for message in new:
            await self._store.audit.add(AuditEntry(at=utc_now(), type="alias", message=message))
            self._event("alias", message, NO_KEY, "")


def _alias_of(cluster: Cluster, topology: Topology, kept: str) -> str:
    """Return a cluster's alias. If none is suggested, keep the old one while the master is unreachable."""
    if cluster.alias != cluster.name:
        return cluster.alias
    master = topology.instances.get(cluster.master_key)
    return "" if master is not None and master.is_last_check_valid else kept


def alias_conflicts(topology: Topology) -> tuple[str, ...]:
    """Return a warning for each alias that is suggested for more than one cluster."""
    contested: dict[str, list[str]] = {}
    owners = {cluster.alias: cluster for cluster in topology.clusters}
    for cluster in topology.clusters:
        if cluster.contested_alias and _are_separate(cluster, owners[cluster.contested_alias], topology):
            contested.setdefault(cluster.contested_alias, []).append(cluster.name)
    return tuple(_conflict_message(alias, owners[alias].name, names) for alias, names in contested.items())


def _are_separate(one: Cluster, other: Cluster, topology: Topology) -> bool:
    """Return False for the parts of one cluster, as seen during discovery or another tool's failover."""
    first, second = (topology.instances.get(cluster.master_key) for cluster in (one, other))
    if first is None or second is None:
        return False
    return all(
        old.is_last_check_valid
        and not (old.is_retired or old.is_being_rebuilt)
        and (
            new.former_master_key != old.key
            or (not (old.read_only or new.read_only) and old.seen_at > new.detached_at)
        )
        for old, new in ((first, second), (second, first))
    )


def _conflict_message(alias: str, owner: str, names: list[str]) -> str:
    command = Command("api", options=f'-P "set-cluster-alias/{names[0]}?alias=NAME"')
    return (
        f"alias {alias} is suggested for several clusters: it is assigned to {owner}, so {name_list(names)} "
        f"{'has' if len(names) == 1 else 'have'} no alias. Set a different alias with "
        f"{command}, or adjust DetectClusterAliasQuery or ClusterNameToAlias"
    )


def alias_warnings(inventory: Inventory, _settings: Settings, now: float) -> tuple[str, ...]:
    return alias_conflicts(inventory.topology(now))
