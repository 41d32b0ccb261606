"""Count the work that a fleet's polls cause. Unlike CPU times, these figures repeat.

The polls take the same path as in a node, but in one process and on a virtual clock. There is no store, and
so no cluster record, whose GTID set causes one more analysis a minute for each cluster. Each server's
once-a-minute poll is left out too.
"""

from __future__ import annotations

import asyncio
import pickle
from collections import Counter
from collections.abc import Sequence

from scripts.benchmarks.responders.fleet import Fleet
from services.config import from_mapping
from services.model.instance import CheckOutcome, Observation
from services.model.keys import InstanceKey
from services.model.poll_reports import FullReport, QuietPoll
from services.monitoring.inventory import Inventory
from services.monitoring.transport.report_exchange import ReportSender, decode_reports, encode_reports
from services.monitoring.transport.topology_difference import difference
from services.mysql.connection import Login
from services.mysql.polling.poll import PolledServer
from services.policies.polling import inventory_policy

_POLL_SECONDS = 5
_TIMEOUT_SECONDS = 30.0
_WARM_UP_ROUNDS = 3
_UTC = "2026-01-01T00:00:00Z"


async def count_work(fleet: Fleet, rounds: int) -> Counter[str]:
    """Poll each server ``rounds`` times, and return the totals. The fleet's time no longer runs by itself."""
    login = Login(fleet.account.user, fleet.account.password)
    keys = [InstanceKey(one.host, one.port) for cluster in fleet.clusters for one in cluster.servers]
    servers = [await PolledServer.connect(key, login, timeout=_TIMEOUT_SECONDS) for key in keys]
    path, totals = _ReportPath(keys), Counter[str]()
    last: dict[InstanceKey, Observation] = {}
    try:
        for number in range(1, _WARM_UP_ROUNDS + rounds + 1):
            fleet.set_time(now := float(number * _POLL_SECONDS))
            counted = path.carry([await _poll(server, last) for server in servers], now)
            totals.update(counted if number > _WARM_UP_ROUNDS else {})
    finally:
        await asyncio.gather(*(server.connection.close() for server in servers))
    return totals


async def _poll(server: PolledServer, last: dict[InstanceKey, Observation]) -> Observation | QuietPoll:
    """Poll the server, and return the poll as a quiet one if a watcher would not have parsed it."""
    key, quiet = server.connection.key, server.quiet_poll()
    instance = await server.poll(timeout=_TIMEOUT_SECONDS, sent_at=quiet and server.everything_polled_at)
    if quiet is not None and (read := quiet[1].read(server.last_reply)):
        return QuietPoll(last[key], *read, 0.0)
    last[key] = Observation(key=key, outcome=CheckOutcome.OK, partial_success=True, instance=instance)
    return last[key]


class _ReportPath:
    def __init__(self, keys: Sequence[InstanceKey]) -> None:
        settings = from_mapping({"BackendDB": "sqlite", "SQLite3DataFile": "unused"}).settings
        self._sender, self._inventory = ReportSender(), Inventory(inventory_policy(settings))
        for key in keys:
            self._inventory.add(key, 0.0)

    def carry(self, polls: Sequence[Observation | QuietPoll], now: float) -> Counter[str]:
        inventory, counts = self._inventory, Counter(polls=len(polls))
        before, changes = inventory.last_topology, inventory.changed_instances.number
        restated = inventory.restated_instances.number
        analyses = inventory.last_findings.clusters.number
        counts["parsed replies"] = sum(isinstance(seen, Observation) for seen in polls)
        for seen in polls:
            self._sender.add(seen, now)
        while reports := self._sender.take(now):
            counts["full reports"] += sum(isinstance(report, FullReport) for _, report in reports)
            counts["bytes to Topology"] += len(sent := encode_reports(reports))
            self._sender.confirm_delivery(inventory.read(decode_reports(sent), now=now, utc=_UTC)[1])
        analysed = inventory.findings(now).clusters.since(analyses)
        after, changed = inventory.last_topology, inventory.changed_instances.since(changes)
        counts["cluster analyses"] = len(after.clusters if analysed is None else analysed)
        others = inventory.restated_instances.since(restated)
        assert changed is not None and others is not None, "the logs hold more keys than any fleet has"
        pushed = difference(before, after, changed, set(others))
        counts["bytes to a gateway"] = len(pickle.dumps(pushed, protocol=5))
        return counts
