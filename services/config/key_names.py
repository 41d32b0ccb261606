"""Classifies the key names in a file as known, ignored, misspelt or unknown. Names are case-insensitive."""

from __future__ import annotations

from services.config.settings import KEYS

IGNORED_KEYS = (
    "DatabaselessMode__experimental",
    "BufferBinlogEvents",
    "BinlogFileHistoryDays",
    "MaintenanceOwner",
    "ReadLongRunningQueries",
    "DiscoveryPollSeconds",
    "ActiveNodeExpireSeconds",
    "AuditPageSize",
    "SlaveStartPostWaitMilliseconds",
    "MySQLTopologyMaxPoolConnections",
    "MaintenancePurgeDays",
    "MaintenanceExpireMinutes",
    "HttpTimeoutSeconds",
    "AgentAutoDiscover",
    "PseudoGTIDCoordinatesHistoryHeuristicMinutes",
    "PseudoGTIDPreferIndependentMultiMatch",
    "MaxOutdatedKeysToShow",
    "StatusSimpleHealth",
)
"""Keys from earlier versions of orchestrator, which are recognised but have no effect."""

_IGNORED_KEYS_OF_FORKS = ("RaftEnabledSingleNode",)

MISSPELT_WITHIN = 2
"""The maximum edit distance at which a name counts as a misspelling of a key."""

_CANONICAL = {name.lower(): name for name in KEYS}
_IGNORED = frozenset(name.lower() for name in (*IGNORED_KEYS, *_IGNORED_KEYS_OF_FORKS))


def canonical_name(name: str) -> str | None:
    """Return the canonical spelling of a key name, or None if the key is unknown."""
    return _CANONICAL.get(name.lower())


def is_ignored(name: str) -> bool:
    """Return whether the name is an ignored key from another version of orchestrator."""
    return name.lower() in _IGNORED


def nearest_key(name: str) -> str | None:
    """Return the key that the name is probably a misspelling of, or None if no key is similar enough."""
    lowered = name.lower()
    distances = ((_edit_distance(lowered, known), canonical) for known, canonical in _CANONICAL.items())
    distance, nearest = min(distances)
    return nearest if distance <= MISSPELT_WITHIN else None


def _edit_distance(left: str, right: str) -> int:
    """Return the Levenshtein distance, capped at MISSPELT_WITHIN + 1.

    Only the diagonal band that can stay within the limit is computed, so a file full of garbage is cheap.
    """
    beyond = MISSPELT_WITHIN + 1
    if abs(len(left) - len(right)) > MISSPELT_WITHIN or len(set(left) ^ set(right)) > 2 * MISSPELT_WITHIN:
        return beyond  # one edit adds at most one character and removes at most one
    above = {column: column for column in range(MISSPELT_WITHIN + 1)}
    for row, char in enumerate(left, 1):
        current: dict[int, int] = {}
        for column in range(max(0, row - MISSPELT_WITHIN), min(len(right), row + MISSPELT_WITHIN) + 1):
            if column == 0:
                current[0] = row
                continue
            current[column] = min(
                above.get(column, beyond) + 1,
                current.get(column - 1, beyond) + 1,
                above.get(column - 1, beyond) + (char != right[column - 1]),
            )
        if min(current.values(), default=beyond) > MISSPELT_WITHIN:
            return beyond
        above = current
    return min(above.get(len(right), beyond), beyond)
