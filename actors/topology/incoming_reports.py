"""Merges the probes' reports in short turns, so that an urgent report never waits for a large batch."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

from actors.probe import Sender
from actors.topology.known_servers import KnownServers
from services.model.keys import InstanceKey
from services.model.poll_reports import FullReport
from services.monitoring.transport.report_delays import ReportDelays, with_delay
from services.monitoring.transport.report_exchange import Sent

_DELTAS_PER_TURN = 64
_DELTAS_PER_FULL_REPORT = 8
"""A full report costs about as much as this many deltas."""


class IncomingReports:
    """``digest`` is called after each large batch, so that no long analysis or push accumulates."""

    def __init__(self, servers: KnownServers, digest: Callable[[], None]) -> None:
        self._servers, self._digest = servers, digest
        self._delays = ReportDelays()

    async def receive(self, reports: list[Sent], sender: Sender) -> tuple[InstanceKey, ...]:
        """Merge a batch, and return the servers for which the probe must send a full report."""
        servers, pace, arrived_at = self._servers, self._servers.inventory.pace, time.monotonic()
        probes = servers.polling.probes
        probes.reported(sender.name, sender.assignment)
        delay = self._delays.delay(
            sender.name, sender.ray_node, sent_at=sender.sent_at, now=arrived_at, is_urgent=sender.is_urgent
        )
        if sender.slowdown:
            pace.reported(sender.name, sender.slowdown, arrived_at)
        is_routine = bool(sender.slowdown) and not sender.is_urgent
        lacking: list[InstanceKey] = []
        # Each turn that discovers a server reassigns all probes, so a node that is starting takes no turns.
        takes_turns = is_routine and servers.inventory.unpolled_count < _DELTAS_PER_TURN
        for turn in _in_turns(reports) if takes_turns else [reports]:
            if is_routine:
                await pace.make_way()
            aged = with_delay(turn, delay + time.monotonic() - arrived_at)
            changes, missing = servers.merge(probes.accept(sender.name, sender.ray_node, aged))
            await servers.handle_changes(changes)
            lacking += missing
            if is_routine and changes.poll_now:
                servers.now()  # or the next urgent analysis would have to place these servers
        if is_routine and len(reports) >= _DELTAS_PER_TURN:
            await pace.make_way()
            self._digest()
        return tuple(lacking)


def _in_turns(reports: list[Sent]) -> Iterator[list[Sent]]:
    start = cost = 0
    for end, (_, report) in enumerate(reports, 1):
        cost += _DELTAS_PER_FULL_REPORT if isinstance(report, FullReport) else 1
        if cost >= _DELTAS_PER_TURN or end == len(reports):
            yield reports[start:end]
            start, cost = end, 0
