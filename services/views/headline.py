"""The sentence on top of the page, and the title of the browser's tab."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from services.views.words import listed

__all__ = ["Headline", "headline_of"]

_LOOK, _FINE = 2, 6
_NAMED = 2
"""So many clusters to look at are named."""
_VERBS = {
    "Writes blocked": "cannot commit",
    "Unknown": "has a master that cannot be read",
    "No successor": "has no successor",
    "No failover": "has no automatic failover",
    "Degraded": "is degraded",
    "Recovered": "has failed over",
    "Lagging": "is lagging",
}


@dataclass(frozen=True, slots=True)
class Headline:
    tone: str
    text: str
    clusters: tuple[str, ...]
    """Names of the clusters whose aliases are in the text, in its order."""
    detail: str
    title: str


def headline_of(states: Sequence[tuple[str, str, int, str]]) -> Headline:
    """``states``: name, alias, rank and word of each cluster, in the order of the page."""
    if not states:
        return Headline("ok", "No servers are known yet.", (), "", "No servers")
    dead = [(name, alias) for name, alias, rank, _ in states if rank == 0]
    running = [(name, alias) for name, alias, rank, _ in states if rank == 1]
    looked_at = [(name, alias, word) for name, alias, rank, word in states if _LOOK <= rank < _FINE]
    blocked, paused = (
        [(name, alias) for name, alias, _, word in states if word == one]
        for one in ("Writes blocked", "Downtime")
    )
    look, fine = len(looked_at), sum(word == "Healthy" for *_, word in states)
    named = (dead or running or blocked)[:3]
    recovering = _sentence(running, "is recovering.", "are recovering.")
    if dead:
        text, title = _sentence(dead, "has no master.", "have no master."), f"(!) {_aliases(dead)}: no master"
    elif running:
        text, title = recovering, f"(…) {_aliases(running)}: recovering"
    elif blocked:
        text, title = (
            _sentence(blocked, "cannot commit.", "cannot commit."),
            f"(!) {_aliases(blocked)}: writes blocked",
        )
    elif 0 < look <= _NAMED:
        text = " ".join(f"{alias} {_VERBS[word]}." for _, alias, word in looked_at)
        title, named = text.removesuffix("."), [(name, alias) for name, alias, _ in looked_at]
    elif look:
        text, title = f"{look} clusters need attention.", f"{look} clusters need attention"
    elif paused:
        text = _sentence(paused, "is in downtime.", "are in downtime.")
        title, named = text.removesuffix("."), paused[:3]
    else:
        text, title = "All is well.", "All is well"
    if dead or running:
        rest = (
            f"Needing attention: {look} more. Healthy: {fine}."
            if look
            else f"{fine} of {len(states)} are healthy."
        )
        rest = rest if len(states) > 1 else ""
    else:
        verb = "is" if fine == 1 else "are"
        rest = f"{fine} of {len(states)} clusters {verb} healthy." if len(states) > 1 else ""
    detail = " ".join(filter(None, (recovering if dead and running else "", rest)))
    tone = (
        "down" if dead or blocked else "run" if running else "warn" if look else "pause" if paused else "ok"
    )
    return Headline(tone, text, tuple(name for name, _ in named), detail, title)


def _aliases(clusters: Sequence[tuple[str, str]]) -> str:
    return listed([alias for _, alias in clusters])


def _sentence(clusters: Sequence[tuple[str, str]], one: str, more: str) -> str:
    return f"{_aliases(clusters)} {one if len(clusters) == 1 else more}" if clusters else ""
