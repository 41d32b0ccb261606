"""Summarises all clusters in the sentence at the top of the page, and in the title of the browser's tab."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from services.views.words import listed

__all__ = ["ClusterHealth", "Headline", "Health", "headline_of"]


class Health(Enum):
    """The state of a cluster: its label, its colour, and its sort order, with the worst first."""

    NO_MASTER = "No master", "down", 0
    RECOVERING = "Recovering", "run", 1
    WRITES_BLOCKED = "Writes blocked", "down", 2
    UNKNOWN = "Unknown", "warn", 2
    NO_SUCCESSOR = "No successor", "warn", 2
    DEGRADED = "Degraded", "warn", 3
    RECOVERED = "Recovered", "done", 4
    LAGGING = "Lagging", "warn", 5
    NO_FAILOVER = "No failover", "warn", 5
    DOWNTIME = "Downtime", "pause", 6
    HEALTHY = "Healthy", "ok", 9

    def __init__(self, word: str, tone: str, rank: int) -> None:
        self.word, self.tone, self.rank = word, tone, rank


_NAMED_MAX = 2
"""If more clusters than this need attention, they are only counted."""
_NEEDS_ATTENTION = {
    Health.WRITES_BLOCKED: "cannot commit",
    Health.UNKNOWN: "has a master that cannot be read",
    Health.NO_SUCCESSOR: "has no successor",
    Health.NO_FAILOVER: "has no automatic failover",
    Health.DEGRADED: "is degraded",
    Health.RECOVERED: "has failed over",
    Health.LAGGING: "is lagging",
}


class ClusterHealth(NamedTuple):
    name: str
    alias: str
    health: Health


@dataclass(frozen=True, slots=True)
class Headline:
    tone: str
    text: str
    clusters: tuple[str, ...]
    """Names of the clusters whose aliases are in the text, in its order."""
    detail: str
    title: str


def headline_of(clusters: Sequence[ClusterHealth]) -> Headline:
    """Return the headline for the clusters, which are in the order of the page."""
    if not clusters:
        return Headline("ok", "No servers are known yet.", (), "", "No servers")
    tone, text, title, named = _worst_news(clusters)
    return Headline(tone, text, tuple(cluster.name for cluster in named), _detail(clusters), title)


def _worst_news(clusters: Sequence[ClusterHealth]) -> tuple[str, str, str, Sequence[ClusterHealth]]:
    """Return the tone, the text, the title, and the clusters that the text names."""
    if dead := _in_state(clusters, Health.NO_MASTER):
        text = _sentence(dead, "has no master.", "have no master.")
        return "down", text, f"(!) {_aliases(dead)}: no master", dead[:3]
    blocked = _in_state(clusters, Health.WRITES_BLOCKED)
    if running := _in_state(clusters, Health.RECOVERING):
        title = f"(…) {_aliases(running)}: recovering"
        return "down" if blocked else "run", _recovering(running), title, running[:3]
    if blocked:
        text = _sentence(blocked, "cannot commit.", "cannot commit.")
        return "down", text, f"(!) {_aliases(blocked)}: writes blocked", blocked[:3]
    troubled = _in_state(clusters, *_NEEDS_ATTENTION)
    if troubled:
        named = troubled if len(troubled) <= _NAMED_MAX else []
        text = " ".join(f"{cluster.alias} {_NEEDS_ATTENTION[cluster.health]}." for cluster in named)
        text = text or f"{len(troubled)} clusters need attention."
        return "warn", text, text.removesuffix("."), named
    if paused := _in_state(clusters, Health.DOWNTIME):
        text = _sentence(paused, "is in downtime.", "are in downtime.")
        return "pause", text, text.removesuffix("."), paused[:3]
    return "ok", "All is well.", "All is well", ()


def _detail(clusters: Sequence[ClusterHealth]) -> str:
    if len(clusters) == 1:
        return ""
    dead, running = _in_state(clusters, Health.NO_MASTER), _in_state(clusters, Health.RECOVERING)
    healthy, troubled = len(_in_state(clusters, Health.HEALTHY)), len(_in_state(clusters, *_NEEDS_ATTENTION))
    if not dead and not running:
        return f"{healthy} of {len(clusters)} clusters {'is' if healthy == 1 else 'are'} healthy."
    rest = f"{healthy} of {len(clusters)} are healthy."
    if troubled:
        rest = f"Needing attention: {troubled} more. Healthy: {healthy}."
    return f"{_recovering(running)} {rest}" if dead and running else rest


def _in_state(clusters: Sequence[ClusterHealth], *states: Health) -> list[ClusterHealth]:
    return [cluster for cluster in clusters if cluster.health in states]


def _recovering(clusters: Sequence[ClusterHealth]) -> str:
    return _sentence(clusters, "is recovering.", "are recovering.")


def _aliases(clusters: Sequence[ClusterHealth]) -> str:
    return listed([cluster.alias for cluster in clusters])


def _sentence(clusters: Sequence[ClusterHealth], singular: str, plural: str) -> str:
    return f"{_aliases(clusters)} {singular if len(clusters) == 1 else plural}"
