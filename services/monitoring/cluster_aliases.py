"""The alias of each cluster, stored so that it does not move between clusters that suggest the same one.

It is an attribute under the cluster's id: it stays when the master changes, and is the same for all nodes.
"""

from __future__ import annotations

from collections.abc import Iterable

from services.config import Settings
from services.host.times import utc_now
from services.model.cluster import Cluster
from services.model.keys import NO_KEY
from services.model.records.recoveries import AuditEntry, ReportEvent
from services.model.records.registrations import HostAttribute
from services.model.topology.tree import Topology
from services.monitoring.inventory import Inventory
from services.store.store import Store

__all__ = ["ClusterAliases", "conflicts_in", "contested_aliases"]

_ATTRIBUTE = "cluster-alias"
_NAMED_AT_MOST = 5
_SAVED_AT_ONCE = 50


class ClusterAliases:
    """By cluster id. ``event`` shows a message to operators."""

    def __init__(self, store: Store, event: ReportEvent) -> None:
        self._store = store
        self._event = event
        self._current: dict[str, str] = {}
        self._saved: dict[str, str] = {}
        self._reported: frozenset[str] = frozenset()

    def of(self, cluster_id: str) -> str:
        return self._current.get(cluster_id, "")

    async def read(self) -> None:
        """Raises StoreError."""
        saved = await self._store.attributes.named(_ATTRIBUTE)
        self._saved = {one.hostname: one.value for one in saved}
        self._current = dict(self._saved)

    def write_all_again(self) -> None:
        """The store has lost what was written."""
        self._saved.clear()

    def take_over(self, topology: Topology) -> bool:
        """Use the aliases of a snapshot. False if none has changed."""
        before = dict(self._current)
        for cluster in topology.clusters:
            if cluster.id and not cluster.is_fragment:
                self._current[cluster.id] = _alias_of(cluster, topology, self.of(cluster.id))
        return any(alias != before.get(cluster_id, "") for cluster_id, alias in self._current.items())

    async def save(self, topology: Topology) -> None:
        """Save some of the changes, the rest next time, and report new conflicts. Raises StoreError."""
        unsaved = [one for one in self._current.items() if self._saved.get(one[0], "") != one[1]]
        for cluster_id, alias in unsaved[:_SAVED_AT_ONCE]:
            await self._save(cluster_id, alias)
        await self._report(conflicts_in(topology))

    async def forget(self, cluster_id: str) -> None:
        """Raises StoreError."""
        if self._current.pop(cluster_id, ""):
            await self._save(cluster_id, "")

    async def _save(self, cluster_id: str, alias: str) -> None:
        attribute = HostAttribute(hostname=cluster_id, name=_ATTRIBUTE, value=alias, submitted_at=utc_now())
        await self._store.attributes.put(attribute)
        self._saved[cluster_id] = alias

    async def _report(self, conflicts: tuple[str, ...]) -> None:
        """Report each conflict once, and again if it had ended."""
        new, self._reported = [one for one in conflicts if one not in self._reported], frozenset(conflicts)
        for message in new:
            await self._store.audit.add(AuditEntry(at=utc_now(), type="alias", message=message))
            self._event("alias", message, NO_KEY, "")


def _alias_of(cluster: Cluster, topology: Topology, kept: str) -> str:
    """A cluster without a suggested alias keeps the one that it had while its master does not answer."""
    if cluster.alias != cluster.name:
        return cluster.alias
    master = topology.instances.get(cluster.master_key)
    return "" if master is not None and master.is_last_check_valid else kept


def conflicts_in(topology: Topology) -> tuple[str, ...]:
    """One sentence for each alias that several clusters suggest."""
    contested: dict[str, list[str]] = {}
    for cluster in topology.clusters:
        if cluster.contested_alias:
            contested.setdefault(cluster.contested_alias, []).append(cluster.name)
    owners = {cluster.alias: cluster.name for cluster in topology.clusters}
    return tuple(_sentence(alias, owners[alias], names) for alias, names in contested.items())


def _sentence(alias: str, owner: str, others: Iterable[str]) -> str:
    names = list(others)
    more = len(names) - _NAMED_AT_MOST
    listed = ", ".join(names[:_NAMED_AT_MOST]) + (f" and {more} more" if more > 0 else "")
    return (
        f"alias {alias} is suggested for several clusters: {owner} has it, {listed} "
        f"{'has' if len(names) == 1 else 'have'} none. Set another alias: "
        f'`orchestray -c api -P "set-cluster-alias/{names[0]}?alias=NAME"`, or change what '
        "DetectClusterAliasQuery or ClusterNameToAlias returns for it"
    )


def contested_aliases(inventory: Inventory, _settings: Settings, now: float) -> tuple[str, ...]:
    """For `health_warnings`."""
    return conflicts_in(inventory.topology(now))
