"""A semi-sync setting that lets a cluster lose writes is reported by name."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from tests.support.messages import mentions
from tests.unit.analysis.builders import LOST, finding, server, structure

CODE = "SemiSyncNotLosslessStructureWarning"
LOSSLESS = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_point": "AFTER_SYNC",
    "semi_sync_master_timeout_ms": LOSSLESS_TIMEOUT_MS,
    "semi_sync_master_wait_count": 1,
    "semi_sync_master_clients": 2,
}
SEMI_SYNC_REPLICA = {"semi_sync_replica_enabled": True}


def replicas(**facts: Any) -> tuple[Any, Any]:
    return server("a", "m", facts), server("b", "m", facts)


def warning_text(*servers: Any) -> str:
    entry = finding("m", *servers)
    (reason,) = (found.advice for found in entry.findings if found.code.value == CODE)
    assert entry.reasons.count(reason) == 1
    return reason


def test_a_lossless_cluster_and_an_asynchronous_one_have_no_finding() -> None:
    assert structure(server("m", "", LOSSLESS), *replicas(**SEMI_SYNC_REPLICA)) == {}
    assert structure(server("m"), *replicas()) == {}


def test_semi_sync_enabled_on_replicas_but_not_on_the_master_is_reported() -> None:
    """This is the state after restarting a master on which semi-sync was only enabled at run time."""
    servers = server("m", semi_sync_master_new_names=True), *replicas(**SEMI_SYNC_REPLICA)
    assert structure(*servers) == {"m": [CODE]}
    assert mentions(
        warning_text(*servers),
        "m:3306",
        "rpl_semi_sync_source_enabled",
        "OFF",
        "2 replicas",
        "SET GLOBAL rpl_semi_sync_source_enabled = ON",
    )
    assert finding("m", *servers).description == warning_text(*servers), "there is no problem that is worse"


@pytest.mark.parametrize(
    ("setting", "problem", "fix"),
    [
        ({"semi_sync_master_timeout_ms": 10_000}, "timeout is 10000 ms", "timeout = 4294967295"),
        ({"semi_sync_master_wait_point": "AFTER_COMMIT"}, "wait_point is AFTER_COMMIT", "= 'AFTER_SYNC'"),
        ({"semi_sync_master_wait_no_replica": False}, "wait_no_slave is OFF", "wait_no_slave = ON"),
        ({"semi_sync_master_status": False}, "status was OFF", ""),
        (
            {"semi_sync_master_wait_count": 3},
            "wait for 3 replicas, but semi-sync is enabled on 2",
            "on 1 more",
        ),
    ],
)
def test_each_setting_that_is_not_lossless_is_named_with_its_fix(
    setting: dict[str, Any], problem: str, fix: str
) -> None:
    text = warning_text(server("m", "", {**LOSSLESS, **setting}), *replicas(**SEMI_SYNC_REPLICA))
    assert problem in text
    assert fix in text


@pytest.mark.parametrize(
    ("version", "scope"), [("10.11.6-MariaDB", "GLOBAL"), ("5.7.44", "GLOBAL"), ("8.0.33", "PERSIST")]
)
def test_the_advice_fits_version_and_plugin(version: str, scope: str) -> None:
    old = {"semi_sync_master_new_names": False, "semi_sync_master_wait_point": "AFTER_COMMIT"}
    text = warning_text(server("m", "", {**LOSSLESS, **old}, version=version), *replicas(**SEMI_SYNC_REPLICA))
    assert f"SET {scope} rpl_semi_sync_master_wait_point = 'AFTER_SYNC'" in text


def test_an_unreachable_master_gets_no_semi_sync_warning() -> None:
    assert CODE not in str(structure(server("m", "", LOST), *replicas(**SEMI_SYNC_REPLICA)))
