"""Classifies servers: location, aliases, promotion rule, semi-sync priority.

The values are returned by queries of the configuration. Where a query returns no location, a pattern may find
it in the host name. A value stays when its query fails later, or the server is dead.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from services.model.instance import Instance
from services.model.keys import NO_KEY

__all__ = [
    "CLASSIFIED_FIELDS",
    "LOCATION_FIELDS",
    "RULES_BY_QUERY",
    "ClassificationPolicy",
    "classified",
    "previous_classification",
]

LOCATION_FIELDS = ("data_center", "region", "physical_environment")
_OTHERS = (
    "instance_alias",
    "suggested_cluster_alias",
    "detected_cluster_domain",
    "detected_promotion_rule",
    "semi_sync_priority",
    "using_pseudo_gtid",
)
CLASSIFIED_FIELDS = LOCATION_FIELDS + _OTHERS
"""Fields of an instance that queries return."""

RULES_BY_QUERY = frozenset({"prefer", "neutral", "prefer_not", "must_not"})
"""Promotion rules that a query may return; ``must`` can only be registered."""

_CANDIDATES = ("must", "prefer")
_UNSET: dict[str, Any] = {name: getattr(Instance(key=NO_KEY), name) for name in CLASSIFIED_FIELDS}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassificationPolicy:
    """Regular expressions whose first group is searched in the host name; "" for none."""

    data_center: str = ""
    region: str = ""
    physical_environment: str = ""
    queried: frozenset[str] = frozenset()
    """Those of `CLASSIFIED_FIELDS` for which the configuration has a query."""


def classified(instance: Instance, policy: ClassificationPolicy) -> Instance:
    """The server with its classification: by queries, and by its host name."""
    wanted: dict[str, Any] = {}
    for name in LOCATION_FIELDS:
        known = getattr(instance, name)
        wanted[name] = (
            known if known and name in policy.queried else _by_name(instance, getattr(policy, name))
        )
    wanted |= {name: _UNSET[name] for name in _OTHERS if name not in policy.queried}
    rule = wanted.get("detected_promotion_rule", instance.detected_promotion_rule)
    if rule:
        wanted |= {"promotion_rule": rule, "is_candidate": rule in _CANDIDATES}
    changes = {name: value for name, value in wanted.items() if getattr(instance, name) != value}
    return replace(instance, **changes) if changes else instance


def previous_classification(fresh: Instance, known: Instance, detected: Collection[str]) -> dict[str, Any]:
    """Fields for a server that was just polled: the ``detected`` ones from this poll, others as before."""
    return {
        name: getattr(fresh, name) if name in detected else getattr(fresh, name) or getattr(known, name)
        for name in CLASSIFIED_FIELDS
    }


def _by_name(instance: Instance, pattern: str) -> str:
    found = re.search(pattern, instance.key.hostname) if pattern else None
    return (found[1] or "") if found else ""
