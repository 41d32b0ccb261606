"""The alert rules and the dashboard in deploy/ use only metrics and labels that exist."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from services.analysis.catalog import CATALOG
from tests.support.paths import ROOT
from tests.unit.docs_metrics import scrape_every_metric

RULES = ROOT / "deploy" / "prometheus" / "orchestray.rules.yml"
DASHBOARD = ROOT / "deploy" / "grafana" / "orchestray.json"
PAGE = ROOT / "docs/reference/metrics.md"
NAME = re.compile(r"\borchestra(?:y|tor)_[a-z_]+\b")
SCRAPE_LABELS = {"job", "instance"}


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from [inner] if key in ("expr", "query") and isinstance(inner, str) else _texts(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from _texts(inner)


def _rules() -> list[str]:
    return list(_texts(yaml.safe_load(RULES.read_text(encoding="utf-8"))))


def _queries() -> list[str]:
    return [text for text in _texts(json.loads(DASHBOARD.read_text(encoding="utf-8"))) if "orche" in text]


@pytest.fixture
async def labels(tmp_path: Path) -> dict[str, set[str]]:
    """Return the label names of each metric."""
    found: dict[str, set[str]] = {}
    for family in text_string_to_metric_families(await scrape_every_metric(tmp_path)):
        for sample in family.samples:
            found.setdefault(sample.name, set()).update(sample.labels)
    return found


async def test_every_metric_and_label_exists(labels: dict[str, set[str]]) -> None:
    assert len(_rules()) == 13
    assert len(_queries()) > 20
    for query in (*_rules(), *_queries()):
        names = set(NAME.findall(query))
        assert names or "up{" in query, query
        assert names <= labels.keys(), query
        available = SCRAPE_LABELS.union(*(labels[name] for name in names))
        selected = re.findall(r"([a-z_]+)=~?\"|([a-z_]+)!~?\"", query)
        grouped = [
            name.strip() for group in re.findall(r"\bby \(([^)]*)\)", query) for name in group.split(",")
        ]
        assert {name for pair in selected for name in pair if name} | set(grouped) <= available, query


async def test_the_documentation_lists_every_metric(labels: dict[str, set[str]]) -> None:
    text = PAGE.read_text(encoding="utf-8")
    families = {re.sub(r"_(bucket|count|sum)$", "", name) for name in labels}
    assert {name for name in families if f"`{name}" not in text} == set()
    assert set(NAME.findall(text)) - families - {"orchestray_rules"} == set()


def _run_promtool(*words: object) -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is not here (on Debian: apt-get install prometheus)")
    done = subprocess.run(
        [promtool, *map(str, words)], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.extended
def test_the_alert_rules_pass_promtool_check_and_test(tmp_path: Path) -> None:
    template = (ROOT / "tests" / "data" / "prometheus" / "rules.test.yml").read_text(encoding="utf-8")
    test = tmp_path / "rules.test.yml"
    test.write_text(template.replace("[RULES]", f"[{RULES}]"), encoding="utf-8")
    _run_promtool("check", "rules", RULES)
    _run_promtool("test", "rules", test)


@pytest.mark.extended
def test_each_finding_fires_one_alert_of_its_severity(tmp_path: Path) -> None:
    """Each code gets a cluster of its own. A code that no rule knows stands for a future one."""
    severities = {code.value: str(row.consequence.severity) for code, row in CATALOG.items()}
    series, expected = ['up{job="orchestray"}'], []
    for code, severity in {**severities, "FutureStructureWarning": "warning"}.items():
        cluster = f'job="orchestray", cluster="{code}"'
        series += [
            f'orchestray_finding{{{cluster}, code="{code}", server="db1:3306", severity="{severity}"}}',
            f'orchestray_recovery_held_back{{{cluster}, reason="blocked"}}',
            f"orchestray_replication_lag_seconds{{{cluster}}}",
        ]
        if severity != "info":
            expected.append({"labels": f'{{cluster="{code}", severity="{severity}"}}', "value": 1})
    query = 'count by (cluster, severity) (ALERTS{alertstate="firing"})'
    case = {
        "interval": "1m",
        "input_series": [{"series": name, "values": "1x20"} for name in series],
        "promql_expr_test": [{"expr": query, "eval_time": "17m", "exp_samples": expected}],
    }
    test = tmp_path / "findings.test.yml"
    test.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}), encoding="utf-8")
    _run_promtool("test", "rules", test)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("series", "alert"),
    [
        ({}, "OrchestrayNotScraped"),
        ({'up{instance="a"': "1x60", 'up{instance="b"': "1x40 stale"}, "OrchestrayTargetVanished"),
        (
            dict.fromkeys(
                (
                    'up{instance="a"',
                    'orchestray_node_fault{fault="login"',
                    'orchestray_warnings{instance="a"',
                ),
                "1x60",
            ),
            "OrchestrayCannotFailOver",
        ),
    ],
)
def test_a_fault_of_the_nodes_fires_one_alert(tmp_path: Path, series: dict[str, str], alert: str) -> None:
    query, expected = "count by (alertname) (ALERTS)", [{"labels": f'{{alertname="{alert}"}}', "value": 1}]
    case = {
        "interval": "1m",
        "input_series": [
            {"series": f'{name}, job="orchestray"}}', "values": series[name]} for name in series
        ],
        "promql_expr_test": [{"expr": query, "eval_time": "55m", "exp_samples": expected}],
    }
    (tmp_path / "faults.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}))
    _run_promtool("test", "rules", tmp_path / "faults.yml")
