"""The configuration settings that the inventory uses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from services.analysis import AnalysisPolicy
from services.model.addresses import match_nothing
from services.model.classification import ClassificationPolicy
from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy
from services.model.topology.tree import TreePolicy

HostFilter = Callable[[InstanceKey], bool]
UserFilter = Callable[[str], bool]

MISSED_POLLS = 3
"""The number of poll intervals without a report after which a server counts as not polled."""
_REPORT_DELAY_SECONDS = 1.0  # from the end of a poll until its report is merged


def _never_absent(_name: str, _alias: str) -> float:
    return 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class InventoryPolicy:
    tree: TreePolicy = field(default_factory=TreePolicy)
    analysis: AnalysisPolicy = field(default_factory=AnalysisPolicy)
    classification: ClassificationPolicy = field(default_factory=ClassificationPolicy)
    poll_seconds: float = 5.0
    ignores_host: HostFilter = match_nothing
    ignores_replica: HostFilter = match_nothing
    ignores_master: HostFilter = match_nothing
    names: NamePolicy = field(default_factory=NamePolicy)
    ignores_user: UserFilter = match_nothing
    """Matches the replication users whose servers are dropped from the inventory."""
    logs_ignored_users: bool = True
    absent_seconds: Callable[[str, str], float] = _never_absent
    """Returns ``AbsentReplicaSeconds`` for a cluster, given its name and alias."""

    @property
    def missed_seconds(self) -> float:
        """Return the time without a report after which a server counts as not polled."""
        return MISSED_POLLS * self.poll_seconds + _REPORT_DELAY_SECONDS
