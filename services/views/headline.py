"""Summarises all clusters in the headline at the top of the page, and in the title of the browser tab."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from services.views.words import join_words


class Health(Enum):
    """The state of a cluster: its label, and its sort order, with the worst first."""

    NO_MASTER = "No master", 0
    RECOVERING = "Recovering", 1
    WRITES_BLOCKED = "Writes blocked", 2
    WRITES_AT_RISK = "Writes at risk", 2
    UNKNOWN = "Unknown", 2
    NO_SUCCESSOR = "No successor", 2
    DEGRADED = "Degraded", 3
    RECOVERED = "Recovered", 4
    LAGGING = "Lagging", 5
    NO_FAILOVER = "No failover", 5
    DOWNTIME = "Downtime", 6
    HEALTHY = "Healthy", 9

    def __init__(self, word: str, rank: int) -> None:
        self.word, self.rank = word, rank


_MAX_NAMES = 2
"""If more clusters than this need attention, they are only counted."""
_NEEDS_ATTENTION = {
    Health.WRITES_BLOCKED: "cannot commit",
    Health.WRITES_AT_RISK: "has writes at risk",
    Health.UNKNOWN: "has a master that cannot be read",
    Health.NO_SUCCESSOR: "has no successor",
    Health.NO_FAILOVER: "has no automatic failover",
    Health.DEGRADED: "is degraded",
    Health.RECOVERED: "has failed over",
    Health.LAGGING: "is lagging",
}
_BY_CHOICE = {
    Health.DOWNTIME: ("is in downtime.", "are in downtime."),
    Health.NO_FAILOVER: ("has no automatic failover.", "have no automatic failover."),
}


class ClusterHealth(NamedTuple):
    name: str
    alias: str
    health: Health
    tone: str = "warn"


@dataclass(frozen=True, slots=True)
class Headline:
    tone: str
    text: str
    clusters: tuple[str, ...]
    """The names of the clusters that the text mentions, in order of appearance."""
    detail: str
    title: str


def build_headline(clusters: Sequence[ClusterHealth]) -> Headline:
    """Return the headline for the clusters, which must be given in display order."""
    if not clusters:
        return Headline("ok", "No servers are known yet.", (), "", "No servers")
    tone, text, title, named = _describe_worst(clusters)
    return Headline(tone, text, tuple(cluster.name for cluster in named), _detail_line(clusters), title)


def _describe_worst(clusters: Sequence[ClusterHealth]) -> tuple[str, str, str, Sequence[ClusterHealth]]:
    """Return the tone, the text, the title, and the clusters that the text names."""
    if dead := _in_state(clusters, Health.NO_MASTER):
        text = _sentence(dead, "has no master.", "have no master.")
        return "down", text, f"(!) {_list_aliases(dead)}: no master", dead[:3]
    blocked = _in_state(clusters, Health.WRITES_BLOCKED)
    if running := _in_state(clusters, Health.RECOVERING):
        title = f"(…) {_list_aliases(running)}: recovering"
        is_critical = any(cluster.tone == "down" for cluster in clusters)
        return "down" if is_critical else "run", _recovering_sentence(running), title, running[:3]
    if blocked:
        text = _sentence(blocked, "cannot commit.", "cannot commit.")
        return "down", text, f"(!) {_list_aliases(blocked)}: writes blocked", blocked[:3]
    if troubled := _needing_attention(clusters):
        named = troubled if len(troubled) <= _MAX_NAMES else []
        text = " ".join(f"{cluster.alias} {_NEEDS_ATTENTION[cluster.health]}." for cluster in named)
        text = text or f"{len(troubled)} clusters need attention."
        tone, mark = ("down", "(!) ") if any(cluster.tone == "down" for cluster in troubled) else ("warn", "")
        return tone, text, mark + text.removesuffix("."), named
    for health, sentence_ends in _BY_CHOICE.items():
        if paused := _in_state(clusters, health):
            text = _sentence(paused, *sentence_ends)
            return "pause", text, text.removesuffix("."), paused[:3]
    return "ok", "All is well.", "All is well", ()


def _detail_line(clusters: Sequence[ClusterHealth]) -> str:
    if len(clusters) == 1:
        return ""
    dead, running = _in_state(clusters, Health.NO_MASTER), _in_state(clusters, Health.RECOVERING)
    healthy, troubled = len(_in_state(clusters, Health.HEALTHY)), len(_needing_attention(clusters))
    if not dead and not running:
        return f"{healthy} of {len(clusters)} clusters {'is' if healthy == 1 else 'are'} healthy."
    rest = f"{healthy} of {len(clusters)} are healthy."
    if troubled:
        rest = f"Needing attention: {troubled} more. Healthy: {healthy}."
    return f"{_recovering_sentence(running)} {rest}" if dead and running else rest


def _needing_attention(clusters: Sequence[ClusterHealth]) -> list[ClusterHealth]:
    return [cluster for cluster in _in_state(clusters, *_NEEDS_ATTENTION) if cluster.tone != "pause"]


def _in_state(clusters: Sequence[ClusterHealth], *states: Health) -> list[ClusterHealth]:
    return [cluster for cluster in clusters if cluster.health in states]


def _recovering_sentence(clusters: Sequence[ClusterHealth]) -> str:
    return _sentence(clusters, "is recovering.", "are recovering.")


def _list_aliases(clusters: Sequence[ClusterHealth]) -> str:
    return join_words([cluster.alias for cluster in clusters])


def _sentence(clusters: Sequence[ClusterHealth], singular: str, plural: str) -> str:
    return f"{_list_aliases(clusters)} {singular if len(clusters) == 1 else plural}"
