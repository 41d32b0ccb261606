"""Classifies servers: location, aliases, promotion rule, semi-sync priority.

The values come from the configured detection queries. If no query returns a location, a pattern can extract
it from the host name. The last value is kept when a query fails or the server is down.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from services.model.instance import Instance
from services.model.keys import NO_KEY

LOCATION_FIELDS = ("data_center", "region", "physical_environment")
_QUERY_ONLY_FIELDS = (
    "instance_alias",
    "suggested_cluster_alias",
    "detected_cluster_domain",
    "detected_promotion_rule",
    "semi_sync_priority",
    "using_pseudo_gtid",
)
CLASSIFIED_FIELDS = LOCATION_FIELDS + _QUERY_ONLY_FIELDS
"""The `Instance` fields that detection queries can set."""

RULES_BY_QUERY = frozenset({"prefer", "neutral", "prefer_not", "must_not"})
"""Promotion rules that a query may return; ``must`` can only be registered."""

_CANDIDATE_RULES = ("must", "prefer")
_UNSET: dict[str, Any] = {name: getattr(Instance(key=NO_KEY), name) for name in CLASSIFIED_FIELDS}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassificationPolicy:
    """The host name patterns for locations. The first group of each is the value; "" means no pattern."""

    data_center: str = ""
    region: str = ""
    physical_environment: str = ""
    queried: frozenset[str] = frozenset()
    """The `CLASSIFIED_FIELDS` that have a detection query configured."""


def apply_classification(instance: Instance, policy: ClassificationPolicy) -> Instance:
    """Return the instance with its classification set from query results and host name patterns."""
    wanted: dict[str, Any] = {}
    for name in LOCATION_FIELDS:
        known = getattr(instance, name)
        wanted[name] = (
            known if known and name in policy.queried else _from_hostname(instance, getattr(policy, name))
        )
    wanted |= {name: _UNSET[name] for name in _QUERY_ONLY_FIELDS if name not in policy.queried}
    rule = wanted.get("detected_promotion_rule", instance.detected_promotion_rule)
    if rule:
        wanted |= {"promotion_rule": rule, "is_candidate": rule in _CANDIDATE_RULES}
    changes = {name: value for name, value in wanted.items() if getattr(instance, name) != value}
    return replace(instance, **changes) if changes else instance


def merge_classification(fresh: Instance, known: Instance, detected: Collection[str]) -> dict[str, Any]:
    """Return the classification after a poll, keeping the known values of fields that were not detected."""
    return {
        name: getattr(fresh, name) if name in detected else getattr(fresh, name) or getattr(known, name)
        for name in CLASSIFIED_FIELDS
    }


def _from_hostname(instance: Instance, pattern: str) -> str:
    match = re.search(pattern, instance.key.hostname) if pattern else None
    return (match[1] or "") if match else ""
