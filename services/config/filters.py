r"""The filters of the configuration: which clusters and which hosts a key is about.

Two grammars, as orchestrator has them:

* *Cluster filter* (``RecoverMasterClusterFilters`` …): equal to the cluster's name or alias; ``*``;
  ``alias=<exact>``; ``alias~=<regex>``; else a regular expression searched in the cluster's name.
* *Host filter* (``…IgnoreHostnameFilters``): an IP address, which must equal the host; else a regular
  expression searched in ``host:port`` (or in the host alone, for some keys).

Filters are checked when the configuration is read (``check_*``, which give a pattern in Python's words); the
matching functions rely on that and raise ``re.error`` for an invalid one.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Mapping

from services.config.errors import PassedOverError
from services.model.addresses import is_address
from services.model.keys import InstanceKey

__all__ = [
    "check_cluster_filter",
    "check_host_filter",
    "check_pattern",
    "cluster_matches",
    "endpoint_matches",
    "hold_down_milliseconds",
    "hostname_matches",
    "matching_filters",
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
    """Whether one of the cluster filters matches the cluster with this name and alias ("" for none)."""
    return any(_cluster_rank(entry, name, alias) for entry in filters)


def endpoint_matches(filters: Iterable[str], key: InstanceKey) -> bool:
    """Whether one of the host filters matches ``hostname:port``."""
    return any(_host_entry_matches(entry, key.hostname, f"{key.hostname}:{key.port}") for entry in filters)


def hostname_matches(filters: Iterable[str], hostname: str) -> bool:
    """Whether one of the host filters matches the host alone (``RecoveryIgnoreHostnameFilters``)."""
    return any(_host_entry_matches(entry, hostname, hostname) for entry in filters)


def hold_down_milliseconds(default: int, by_cluster: Mapping[str, int], name: str, alias: str) -> int:
    """How long a failure of this cluster must last before it is recovered.

    ``by_cluster`` maps cluster filters to milliseconds. The most exact filter that matches decides
    (name or alias, then a regular expression, then ``*``); among equally exact ones the longest time.
    """
    matching = [
        (rank, milliseconds)
        for entry, milliseconds in by_cluster.items()
        if (rank := _cluster_rank(entry, name, alias))
    ]
    return max(matching)[1] if matching else default


def matching_filters(filters: Iterable[str], name: str, alias: str) -> list[str]:
    """Those that match the cluster, the most exact last."""
    ranked = ((_cluster_rank(entry, name, alias), entry) for entry in filters)
    return [entry for rank, entry in sorted(ranked) if rank]


def check_pattern(text: str, groups: int = 0) -> str:
    """The pattern as Python writes it; refuses what is none, or has fewer than ``groups`` groups."""
    pattern = _POSIX_CLASS.sub(lambda found: _POSIX_CLASSES.get(found[1], found[0]), text)
    pattern = re.sub(r"(?<!\\)((?:\\\\)*)\\z", r"\1\\Z", pattern)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")  # Python warns of what it may read otherwise one day
            compiled = re.compile(pattern)
    except (re.error, Warning, RecursionError, OverflowError) as error:
        reason = str(error)
    else:
        if compiled.groups >= groups:
            return pattern
        raise PassedOverError("has no group; put parentheses around the part to take, such as ^([a-z]+)")
    raise PassedOverError(f"is not a valid regular expression ({reason}); correct it")


def check_cluster_filter(text: str) -> str:
    """Refuse a cluster filter that is empty or holds an invalid regular expression."""
    if text.startswith(_ALIAS_PATTERN) and text != _ALIAS_PATTERN:
        return _ALIAS_PATTERN + check_pattern(text.removeprefix(_ALIAS_PATTERN))
    if text in ("", _ALIAS_PATTERN, _EXACT_ALIAS):
        raise PassedOverError(
            'names no cluster; write a name, an alias, "alias=…", "alias~=<regex>", "*" or remove it'
        )
    return text if text == "*" or text.startswith(_EXACT_ALIAS) else check_pattern(text)


def check_host_filter(text: str) -> str:
    """Refuse a host filter that is empty (it would match every host) or invalid."""
    if not text:
        raise PassedOverError("is empty and would match every host; write a pattern or remove it")
    return text if is_address(text) else check_pattern(text)


def _cluster_rank(entry: str, name: str, alias: str) -> int:
    """How exactly a filter names a cluster: 3 by name or alias, 2 by pattern, 1 as ``*``, 0 not at all."""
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


def _host_entry_matches(entry: str, hostname: str, text: str) -> bool:
    if is_address(entry):
        return entry == hostname
    return bool(entry) and re.search(entry, text) is not None
