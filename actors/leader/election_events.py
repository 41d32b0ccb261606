"""Generates events for leadership changes and for problems between raft members."""

from __future__ import annotations

from actors.leadership import Lead
from services.host.clock import boottime

__all__ = ["ElectionEvents", "other_leader"]

_MIN_PROBLEM_SECONDS = 2.0
"""Problems that clear sooner than this are normal during an election and are not reported."""

ElectionEvent = tuple[str, str]
"""The kind and message of an event."""


def other_leader(lead: Lead, node_id: str) -> str:
    """Return the leader's name if another node is known to be the leader, otherwise an empty string."""
    raft = lead.raft
    if raft is not None:
        return raft.leader if raft.is_part_of_quorum and raft.leader != raft.advertise else ""
    if lead.holder in ("", node_id):
        return ""
    return lead.holder_row.host if lead.holder_row else lead.holder


class ElectionEvents:
    """Turns the election state after each step into events, and reports each event only once."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._term = 0
        self._other = ("", 0)
        self._since: dict[str, float] = {}
        self._reported: set[str] = set()

    def of(self, lead: Lead) -> tuple[ElectionEvent, ...]:
        return (*self._leader_events(lead), *self._raft_events(lead))

    def _leader_events(self, lead: Lead) -> list[ElectionEvent]:
        other = (other_leader(lead, self._node_id), lead.holder_term)
        before, self._term = self._term, lead.term
        if lead.term:
            self._other = ("", 0)
            return [("leader", f"leads with term {lead.term}")] if lead.term != before else []
        events = []
        if before:
            why = lead.error or (f"{other[0]} took over" if other[0] else "no other node has taken over yet")
            events.append(("leader", f"is no longer the leader: {why}"))
        if other[0] and other != self._other:
            events.append(("leader", f"{other[0]} is the leader (term {other[1]})"))
            self._other = other
        return events

    def _raft_events(self, lead: Lead) -> list[ElectionEvent]:
        """Report new and resolved problems. A problem's key omits the reason, which may vary by retry."""
        now = boottime()
        notes = {note.partition(": ")[0]: note for note in (lead.raft.notes if lead.raft else lead.warnings)}
        self._since = {key: self._since.get(key, now) for key in notes}
        lasting = {key for key, since in self._since.items() if now - since >= _MIN_PROBLEM_SECONDS}
        kind = "raft" if lead.raft else "leader"
        events = [(kind, notes[key]) for key in notes if key in lasting - self._reported]
        events += [(kind, f"resolved: {key}") for key in sorted(self._reported - notes.keys())]
        self._reported = (self._reported & notes.keys()) | lasting
        return events
