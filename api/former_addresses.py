"""Redirects the URLs of orchestrator's web UI, which users have bookmarked and shared, to current views."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from urllib.parse import quote, urlencode

RECOVERY_BY_ID = "recovery-id/"
"""Marks a redirect target that ends in a recovery id, which must be converted to the recovery's UID."""
_Segments = Sequence[str]


def _join_path(*parts: str) -> str:
    return "/".join(quote(part, safe=":@") for part in parts)


def _with_query(view: str, **query: str) -> str:
    return f"{view}?{urlencode(query)}"


def _cluster_url(rest: _Segments) -> str:
    if len(rest) == 2 and rest[0] == "alias":
        return _join_path("cluster", rest[1])
    if len(rest) == 3 and rest[0] == "instance":
        return _join_path("cluster", ":".join(rest[1:]), *rest[1:])
    return ""


def _audit_url(rest: _Segments) -> str:
    if len(rest) >= 3 and rest[0] == "instance":
        return _with_query("audit", text=":".join(rest[1:3]))
    return "audit" if rest else ""


def _recoveries_url(rest: _Segments) -> str:
    match rest:
        case ["uid", uid, *_]:
            return _join_path("recovery", uid)
        case ["id", number, *_]:
            return RECOVERY_BY_ID + quote(number)
        case ["cluster" | "alias", cluster, *_]:
            return _with_query("recoveries", cluster=cluster)
    return "recoveries"


def _detections_url(rest: _Segments) -> str:
    if len(rest) >= 2 and rest[0] in ("alias", "cluster"):
        return _with_query("audit", kind="recovery", cluster=rest[1])
    return _with_query("audit", kind="recovery")


_REDIRECTS: Mapping[str, Callable[[_Segments], str]] = {
    "cluster": _cluster_url,
    "audit": _audit_url,
    "audit-recovery": _recoveries_url,
    "audit-recovery-steps": lambda rest: _join_path("recovery", rest[0]) if rest else "recoveries",
    "audit-failure-detection": _detections_url,
    "cluster-pools": lambda rest: _join_path("cluster", rest[0]) if rest else "clusters",
    "search": lambda rest: _with_query("clusters", search=rest[0]) if rest else "clusters",
    "discover": lambda _rest: _with_query("clusters", discover=""),
    "status": lambda _rest: "nodes",
    **dict.fromkeys(
        ("clusters-analysis", "about", "home", "faq", "keep-calm", "agents", "agent", "seeds",
         "seed-details"),
        lambda _rest: "clusters",
    ),
}  # fmt: skip
"""Redirect builders, by the first path segment after ``/web/``. They return "" for a current URL."""


def redirect_target(path: str) -> str:
    """Return the redirect target, relative to ``/web/``, for an orchestrator URL, or "" if there is none."""
    first, *rest = path.split("/")
    return _REDIRECTS[first](rest) if first in _REDIRECTS else ""
