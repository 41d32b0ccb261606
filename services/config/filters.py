r"""Validates and matches the filters that select clusters and hosts in the configuration.

There are two syntaxes, both from orchestrator:

* A *cluster filter* (``RecoverMasterClusterFilters`` …) is the cluster's name or alias, ``*``,
  ``alias=<exact>``, ``alias~=<regex>``, or else a regular expression that is searched for in the name.
* A *host filter* (``…IgnoreHostnameFilters``) is an IP address, which must equal the host, or else a regular
  expression that is searched for in ``host:port`` (for some keys, in the host only).

The ``check_*`` functions validate filters at load time and translate them to Python's syntax. The matching
functions rely on that, and raise ``re.error`` for an invalid pattern.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Mapping
from typing import Any

from services.config.errors import IgnoredValueError
from services.model.addresses import endpoint_matches, hostname_matches, is_address

__all__ = [
    "check_cluster_filter",
    "check_host_filter",
    "check_pattern",
    "cluster_matches",
    "cluster_overrides",
    "endpoint_matches",
    "hold_down_milliseconds",
    "hostname_matches",
]

_EXACT_ALIAS = "alias="
_ALIAS_PATTERN = "alias~="
_POSIX_CLASS = re.compile(r"\[:(\^?[a-z]+):\]")
_POSIX_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "ascii": r"\x00-\x7f",
    "blank": r"\t ",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\t-\r ",
    "upper": "A-Z",
    "word": "0-9A-Za-z_",
    "xdigit": "0-9A-Fa-f",
}


def cluster_matches(filters: Iterable[str], name: str, alias: str) -> bool:
    """Return whether any filter matches the cluster with this name and alias ("" if it has no alias)."""
    return any(_match_specificity(entry, name, alias) for entry in filters)


def hold_down_milliseconds(default: int, by_cluster: Mapping[str, int], name: str, alias: str) -> int:
    """Return how long a failure in this cluster must last before recovery starts.

    ``by_cluster`` maps cluster filters to milliseconds. The most specific matching filter wins: a name or
    alias, then a regular expression, then ``*``. The longest time breaks a tie.
    """
    matching = [
        (rank, milliseconds)
        for entry, milliseconds in by_cluster.items()
        if (rank := _match_specificity(entry, name, alias))
    ]
    return max(matching)[1] if matching else default


def cluster_overrides(by_cluster: Mapping[str, Mapping[str, Any]], name: str, alias: str) -> dict[str, Any]:
    """Merge the ``ClusterSettings`` entries that match the cluster, from least to most specific."""
    values: dict[str, Any] = {}
    for rank, entry in sorted((_match_specificity(entry, name, alias), entry) for entry in by_cluster):
        if rank:
            values.update(by_cluster[entry])
    return values


def check_pattern(text: str, groups: int = 0) -> str:
    """Translate a regular expression to Python's syntax. Reject it if invalid or short of ``groups``."""
    pattern = _POSIX_CLASS.sub(lambda match: _POSIX_CLASSES.get(match[1], match[0]), text)
    pattern = re.sub(r"(?<!\\)((?:\\\\)*)\\z", r"\1\\Z", pattern)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")  # reject syntax whose meaning may change in a future Python
            compiled = re.compile(pattern)
    except (re.error, Warning, RecursionError, OverflowError) as error:
        reason = str(error)
    else:
        if compiled.groups >= groups:
            return pattern
        raise IgnoredValueError(
            "has no capture group; put the part to extract in parentheses, as in ^([a-z]+)"
        )
    raise IgnoredValueError(f"is not a valid regular expression ({reason}); correct it")


def check_cluster_filter(text: str) -> str:
    """Reject a cluster filter that is empty or contains an invalid regular expression."""
    if text.startswith(_ALIAS_PATTERN) and text != _ALIAS_PATTERN:
        return _ALIAS_PATTERN + check_pattern(text.removeprefix(_ALIAS_PATTERN))
    if text in ("", _ALIAS_PATTERN, _EXACT_ALIAS):
        raise IgnoredValueError(
            'matches no cluster; write a name, an alias, "alias=…", "alias~=<regex>" or "*", or remove it'
        )
    return text if text == "*" or text.startswith(_EXACT_ALIAS) else check_pattern(text)


def check_host_filter(text: str) -> str:
    """Reject a host filter that is invalid, or that is empty and would therefore match every host."""
    if not text:
        raise IgnoredValueError("is empty and would match every host; write a pattern or remove it")
    return text if is_address(text) else check_pattern(text)


def _match_specificity(entry: str, name: str, alias: str) -> int:
    """Rate how specific a match is: 3 for a name or alias, 2 for a pattern, 1 for ``*``, 0 for no match."""
    if not entry:
        return 0
    if entry in (name, alias):
        return 3
    if entry == "*":
        return 1
    if entry.startswith(_EXACT_ALIAS):
        return 3 if entry.removeprefix(_EXACT_ALIAS) == alias else 0
    if entry.startswith(_ALIAS_PATTERN):
        return 2 if re.search(entry.removeprefix(_ALIAS_PATTERN), alias) else 0
    return 2 if re.search(entry, name) else 0
