"""Tests ``orchestray compare``, which lists the differences between a node's view and orchestrator's."""

from __future__ import annotations

from typing import Any

import pytest

from api.cli import compare


def _server(port: int, source: int = 0, **facts: Any) -> dict[str, Any]:
    return {
        "Key": {"Hostname": "db", "Port": port},
        "MasterKey": {"Hostname": "db" if source else "", "Port": source},
        "SuggestedClusterAlias": "", "ClusterName": "db:1", "IsLastCheckValid": True,
        "ReadOnly": bool(source),
        "ReplicationIOThreadRuning": bool(source), "ReplicationSQLThreadRuning": bool(source),
        "IsDowntimed": False, "PromotionRule": "neutral", "DataCenter": "", "SecondsBehindMaster": port,
        **facts,
    }  # fmt: skip


def _finding(port: int, code: str) -> dict[str, Any]:
    return {"AnalyzedInstanceKey": {"Hostname": "db", "Port": port}, "Analysis": code}


def test_a_different_cluster_alias_is_reported() -> None:
    here, there = (([_server(1, ClusterAlias=alias)], []) for alias in ("db:1", "shop"))
    assert list(compare.differences(here, there)) == [
        "db:1: cluster alias is db:1 in orchestray, shop in orchestrator"
    ]


def test_differing_servers_and_findings_are_reported() -> None:
    ours = [_server(1), _server(2, 1), _server(4, 1, IsDowntimed=True)]
    theirs = [_server(1), _server(2, 3), _server(3, 1), _server(4, 1, SecondsBehindMaster=0)]
    here, there = (ours, [_finding(1, "DeadMaster")]), (theirs, [_finding(1, "UnreachableMaster")])
    assert list(compare.differences(here, there)) == [
        "db:2: source is db:1 in orchestray, db:3 in orchestrator",
        "db:3: known only to orchestrator",
        "db:4: downtimed is true in orchestray, false in orchestrator",
        "db:1: only orchestray reports DeadMaster",
        "db:1: only orchestrator reports UnreachableMaster",
    ]
    assert list(compare.differences(here, here)) == []


def test_an_invalid_or_missing_api_url_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert compare.run(["--with", "ftp://x"]) == 2
    assert "it needs http or https" in capsys.readouterr().err
    assert compare.run([]) == 2
