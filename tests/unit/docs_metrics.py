"""Generates the reference of ``/metrics`` by scraping a fake node."""

from __future__ import annotations

import asyncio
import re
import tempfile
from dataclasses import replace
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from api.exposition.clusters import CLUSTERS_MAX, OTHERS, REPLICAS_MAX
from services.leadership.raft.status import FOLLOWER, MemberStatus
from services.model.advice_kinds import AdviceKind
from services.model.instance import CheckOutcome
from services.model.node_fault import NodeFault
from services.planning.failover.survival import Outcome
from tests.support.hosts.certificates import Authority
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import M, fleet


async def scrape_every_metric(folder: Path) -> str:
    """Return the reply to ``/metrics`` of a node that is set up to export every metric."""
    async with memory_node(folder) as node, client_of(node) as http:
        node.set_instances(
            replace(server, last_check_outcome=CheckOutcome.REFUSED) if server.key == M else server
            for server in fleet()
        )
        node.settings = replace(node.settings, SSLCAFile=str(Authority(folder).file))
        node.raft = MemberStatus(bind="a:1", advertise="a:1", state=FOLLOWER)
        node.faults = (NodeFault("the password has expired", kind=AdviceKind.LOGIN),)
        node.measured.totals.recovery("DeadMaster", "success", 0.1, {"open": 0.1})
        node.measured.totals.unacknowledged = {("DeadMaster", "success"): 1}
        await http.get("/metrics")
        return (await http.get("/metrics")).text


def metrics_lines() -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        text = asyncio.run(scrape_every_metric(Path(folder)))
    names = re.findall(r"(?m)^# TYPE (\S+)", text)  # the parser drops a counter's suffix
    rows = []
    for name, family in zip(names, text_string_to_metric_families(text), strict=True):
        labels = sorted({label for sample in family.samples for label in sample.labels} - {"le"})
        rows.append(f"| `{name}` | {family.type} | {_as_code(*labels)} | {family.documentation} |")
    return [
        "Each node serves these at `/metrics`. [What to monitor](../operate/monitoring.md) has the alerts.",
        "", "| metric | type | labels | meaning |", "|---|---|---|---|", *sorted(rows), "",
        "* Give each cluster an alias, or its `cluster` label changes with its master.",
        f"* Beyond {CLUSTERS_MAX} clusters, the rest share the label `{OTHERS}`.",
        f"* The `outcome` of a loss is one of {_as_code(*(outcome.value for outcome in Outcome))}.",
        f"* Beyond {REPLICAS_MAX} servers, `orchestray_replica_lag_seconds` is omitted, and",
        f"  `orchestray_loss_outcome` lists only `{Outcome.NEEDS_HUMAN.value}`.",
        "", "## Metrics as JSON", "",
        "These routes of orchestrator cover the node's last `N` seconds:", "",
        "* `/api/discovery-metrics-aggregated/N`: watch `FailedDiscoveries` and `MaxInstanceSeconds`.",
        "* `/api/backend-query-metrics-aggregated/N`: a `P95LatencySeconds` above 1 endangers elections.",
        "* `/api/write-buffer-metrics-aggregated/N`: `MaxWaitSeconds` is the delay until polls are stored.",
        "* `/api/discovery-queue-metrics-aggregated/N`: `ActiveP95Entries` counts concurrent polls.",
    ]  # fmt: skip


def _as_code(*names: str) -> str:
    return ", ".join(f"`{name}`" for name in names)
