"""A failover as monitoring sees it: in webhooks, metrics and the JSON log."""

from __future__ import annotations

import json
import time
import urllib.request
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from prometheus_client.parser import text_string_to_metric_families

from services.host.ports import free_port
from tests.conftest import MakeTopology
from tests.integration.conftest import MakeNode
from tests.support.nodes.node import http_get, settings_of
from tests.support.outside.prometheus import prometheus
from tests.support.paths import ROOT
from tests.support.waiting import wait_until


def _scrape_metrics(url: str) -> dict[tuple[str, ...], float]:
    """Return the node's metrics, keyed by name and label values."""
    with urllib.request.urlopen(f"{url}/metrics", timeout=20) as reply:
        text = reply.read().decode()
    return {
        (sample.name, *(sample.labels[name] for name in sorted(sample.labels))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


@pytest.mark.long
def test_a_failover_appears_in_metrics_json_logs_and_webhooks(
    make_node: MakeNode, make_topology: MakeTopology, webhook_receiver: tuple[str, list[dict[str, Any]]]
) -> None:
    address, messages = webhook_receiver
    topology = make_topology(replicas=2)
    settings = settings_of(topology.accounts.orchestray, topology.master)
    node = make_node({**settings, "LogFormat": "json", "WebhookURL": address})
    node.start()
    node.wait_settled(topology.master, topology.replicas, 90)
    ended = ("orchestrator_recoveries_total", "success", "DeadMaster")
    assert _scrape_metrics(node.url)[ended] == 0
    topology.master.kill()
    wait_until(lambda: _scrape_metrics(node.url)[ended] == 1, 60, lambda: node.log_text)
    found = _scrape_metrics(node.url)
    assert found["orchestray_recoveries_unacknowledged", "success", "DeadMaster"] == 1
    assert found["orchestray_recovery_stage_seconds_count", "open"] == 1
    assert [value for (name, *_), value in found.items() if name == "orchestray_cluster_writable"] == [1]

    (recovery,) = node.api("audit-recovery")
    lines = [json.loads(line) for line in node.log_text.splitlines() if line.startswith("{")]
    about = [line["message"] for line in lines if line.get("recovery") == recovery["UID"]]
    assert any("recovering" in message for message in about), lines
    assert any("promoted" in message for message in about), lines

    node.api(f"ack-recovery/uid/{recovery['UID']}?comment=seen")
    wait_until(lambda: len(messages) == 3, 20, lambda: messages)
    stages = [message["type"] for message in messages]
    assert stages == ["failure.detected", "failure.recovered", "failure.acknowledged"]
    assert {message["data"]["failed"] for message in messages} == {str(topology.master.key)}


@pytest.mark.long
def test_each_panel_of_the_dashboard_has_data_in_a_failover(
    make_node: MakeNode, make_topology: MakeTopology, tmp_path: Path
) -> None:
    """The panels' queries go, as from Grafana, to a real Prometheus that has loaded the alert rules."""
    deploy, topology, port = ROOT / "deploy", make_topology(replicas=2), free_port()
    node = make_node(settings_of(topology.accounts.orchestray, topology.master))
    node.configure(FailureHoldDownMilliseconds=3000, RecoveryPeriodBlockSeconds=3600)
    node.start().wait_settled(topology.master, topology.replicas, 90)
    panels, began = json.loads((deploy / "grafana" / "orchestray.json").read_text())["panels"], time.time()
    queries = {target["expr"]: panel["title"] for panel in panels for target in panel.get("targets", ())}

    def values(query: str) -> list[str]:
        query = (
            query.replace("$job", "orchestray").replace("$cluster", ".*").replace("$__rate_interval", "5s")
        )
        parameters = urlencode({"query": query, "start": began, "end": time.time(), "step": 0.5})
        status, reply = http_get(f"http://127.0.0.1:{port}/api/v1/query_range?{parameters}")
        series = reply["data"]["result"] if status == 200 else ()
        return [value for result in series for _, value in result["values"] if value != "NaN"]

    def empty_panels() -> list[str]:
        return [title for query, title in queries.items() if not values(query)]

    with prometheus(tmp_path, port, node.port):
        wait_until(lambda: values("orchestray_leader"), 60)
        topology.master.kill()
        wait_until(lambda: not empty_panels(), 60, empty_panels)
        (without_writer,) = (values(query) for query, title in queries.items() if "without a writer" in title)
        assert (without_writer[0], max(without_writer), without_writer[-1]) == ("0", "1", "0")
        assert values("ALERTS")
