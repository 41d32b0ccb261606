"""The last polled state of each instance, with derived data that is updated on every change."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from operator import attrgetter
from types import MappingProxyType

from services.analysis.live_analysis import LiveAnalysis
from services.analysis.policy import AnalysisPolicy
from services.model.instance import CheckOutcome, Instance
from services.model.keys import InstanceKey
from services.model.records.durability_record import Protection
from services.model.tags import TAG_FIELDS
from services.model.topology.live_topology import LiveTopology
from services.model.topology.tree import TreePolicy
from services.monitoring.poll_changes import partial_failure

_NO_FAILURE = (CheckOutcome.OK, CheckOutcome.UNKNOWN)
_SET_BY_DELTAS = attrgetter(
    "is_refusing_connections", "is_unlisted_new", "semi_sync_unbroken", "semi_sync_lapse_end"
)
"""The fields that a delta report can change, apart from the `ROUTINE_FIELDS`."""


class KnownInstances:
    """Holds the instances, their topology and analysis. ``is_judged`` selects the servers to analyze."""

    def __init__(
        self, tree: TreePolicy, analysis: AnalysisPolicy, is_judged: Callable[[InstanceKey], bool]
    ) -> None:
        self._by_key: dict[InstanceKey, Instance] = {}
        self.all: Mapping[InstanceKey, Instance] = MappingProxyType(self._by_key)
        self.topology = LiveTopology(self._by_key, tree)
        self.analysis = LiveAnalysis(self.topology, analysis, is_judged)
        self.registered: set[InstanceKey] = set()
        """The servers that have a registration, such as a downtime or a promotion rule."""
        self.unpolled: set[InstanceKey] = set()
        """The servers whose first poll has not finished."""
        self.failing: set[InstanceKey] = set()
        """The servers whose last check failed, wholly or in part."""
        self._partial_failures: Counter[str] = Counter()

    def has_partial_failure(self, failure: str) -> bool:
        """Return whether this error occurred in any server's last poll that otherwise succeeded."""
        return failure in self._partial_failures

    def put(self, instance: Instance) -> None:
        key = instance.key
        before = self._by_key.get(key)
        self._by_key[key] = instance
        self.topology.changed(before, instance)
        if _is_registered(instance):
            self.registered.add(key)
        else:
            self.registered.discard(key)
        if instance.checked_at:
            self.unpolled.discard(key)
        else:
            self.unpolled.add(key)
        if instance.last_check_error or instance.last_check_outcome not in _NO_FAILURE:
            self.failing.add(key)
        else:
            self.failing.discard(key)
        self._count_failures("" if before is None else partial_failure(before), partial_failure(instance))

    def put_polled(self, before: Instance, instance: Instance) -> None:
        """Store the result of `merge_difference`. That is cheap if it has changed only routine fields."""
        if _SET_BY_DELTAS(before) != _SET_BY_DELTAS(instance) or not before.checked_at:
            self.put(instance)
        else:
            self._by_key[instance.key] = instance
            self.topology.progressed(instance.key)

    def remove(self, key: InstanceKey) -> None:
        before = self._by_key.pop(key, None)
        if before is not None:
            self.topology.removed(key)
            self.registered.discard(key)
            self.unpolled.discard(key)
            self.failing.discard(key)
            self._count_failures(partial_failure(before), "")

    def _count_failures(self, ended: str, begun: str) -> None:
        if ended == begun:
            return
        if begun:
            self._partial_failures[begun] += 1
        if ended:
            self._partial_failures[ended] -= 1
            if not self._partial_failures[ended]:
                del self._partial_failures[ended]


_tag_fields = attrgetter(*TAG_FIELDS)


def _is_registered(instance: Instance) -> bool:
    return bool(
        instance.is_downtimed
        or instance.promotion_rule != "neutral"
        or instance.maintenance
        or instance.holds_backend
        or any(_tag_fields(instance))
        or instance.exposures
        or instance.declined_repair
        or instance.is_unrouted
        or instance.silent_proxies
        or instance.unresolved_hostname
        or instance.durability.protection is not Protection.UNRECORDED
    )
