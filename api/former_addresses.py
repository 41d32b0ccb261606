"""Where the addresses of orchestrator's page lead now: people have bookmarked and posted them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from urllib.parse import quote, urlencode

__all__ = ["RECOVERY_BY_ID", "present_address"]

RECOVERY_BY_ID = "recovery-id/"
"""What follows is the id of a recovery, whose UID its view has in its address."""
_Rest = Sequence[str]


def _at(*parts: str) -> str:
    return "/".join(quote(part, safe=":@") for part in parts)


def _asking(view: str, **query: str) -> str:
    return f"{view}?{urlencode(query)}"


def _cluster(rest: _Rest) -> str:
    if len(rest) == 2 and rest[0] == "alias":
        return _at("cluster", rest[1])
    if len(rest) == 3 and rest[0] == "instance":
        return _at("cluster", ":".join(rest[1:]), *rest[1:])
    return ""


def _audit(rest: _Rest) -> str:
    if len(rest) >= 3 and rest[0] == "instance":
        return _asking("audit", text=":".join(rest[1:3]))
    return "audit" if rest else ""


def _recoveries(rest: _Rest) -> str:
    if len(rest) >= 2:
        kind, value = rest[:2]
        known = {
            "uid": _at("recovery", value),
            "id": RECOVERY_BY_ID + quote(value),
            "cluster": _asking("recoveries", cluster=value),
            "alias": _asking("recoveries", cluster=value),
        }
        return known.get(kind, "recoveries")
    return "recoveries"


def _detections(rest: _Rest) -> str:
    if len(rest) >= 2 and rest[0] in ("alias", "cluster"):
        return _asking("audit", kind="recovery", cluster=rest[1])
    return _asking("audit", kind="recovery")


_FORMER: Mapping[str, Callable[[_Rest], str]] = {
    "cluster": _cluster,
    "audit": _audit,
    "audit-recovery": _recoveries,
    "audit-recovery-steps": lambda rest: _at("recovery", rest[0]) if rest else "recoveries",
    "audit-failure-detection": _detections,
    "cluster-pools": lambda rest: _at("cluster", rest[0]) if rest else "clusters",
    "search": lambda rest: _asking("clusters", search=rest[0]) if rest else "clusters",
    "discover": lambda _rest: _asking("clusters", discover=""),
    "status": lambda _rest: "nodes",
    **dict.fromkeys(
        ("clusters-analysis", "about", "home", "faq", "keep-calm", "agents", "agent", "seeds",
         "seed-details"),
        lambda _rest: "clusters",
    ),
}  # fmt: skip
"""By the first part of the address below ``/web/``; "" where it is that of a present view."""


def present_address(path: str) -> str:
    """The address below ``/web/`` that an address of orchestrator's page leads to; "" if it is none."""
    first, *rest = path.split("/")
    return _FORMER[first](rest) if first in _FORMER else ""
