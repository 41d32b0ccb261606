"""What lets a cluster lose writes is a finding that names the setting."""

from __future__ import annotations

from typing import Any

import pytest

from services.model.topology.merging import LOSSLESS_TIMEOUT_MS
from tests.support.messages import mentions
from tests.unit.analysis.stories import LOST, finding, server, structure

CODE = "SemiSyncNotLosslessStructureWarning"
LOSSLESS = {
    "semi_sync_master_enabled": True,
    "semi_sync_master_status": True,
    "semi_sync_master_wait_point": "AFTER_SYNC",
    "semi_sync_master_timeout_ms": LOSSLESS_TIMEOUT_MS,
    "semi_sync_master_wait_count": 1,
    "semi_sync_master_clients": 2,
}
WILLING = {"semi_sync_replica_enabled": True}


def replicas(**facts: Any) -> tuple[Any, Any]:
    return server("a", "m", facts), server("b", "m", facts)


def gap(*servers: Any) -> str:
    entry = finding("m", *servers)
    (reason,) = (text for code, text in entry.advice if code.value == CODE)
    assert entry.reasons.count(reason) == 1
    return reason


def test_a_lossless_cluster_and_an_asynchronous_one_have_no_finding() -> None:
    assert structure(server("m", "", LOSSLESS), *replicas(**WILLING)) == {}
    assert structure(server("m"), *replicas()) == {}


def test_semi_sync_that_is_on_at_the_replicas_and_off_at_the_master() -> None:
    """As after a restart of a master on which it was switched on at run time."""
    servers = server("m", semi_sync_master_new_names=True), *replicas(**WILLING)
    assert structure(*servers) == {"m": [CODE]}
    assert mentions(
        gap(*servers),
        "m:3306",
        "rpl_semi_sync_source_enabled",
        "OFF",
        "2 replicas",
        "SET GLOBAL rpl_semi_sync_source_enabled = ON",
    )
    assert finding("m", *servers).description == gap(*servers), "there is no problem that is worse"


@pytest.mark.parametrize(
    ("setting", "said", "mend"),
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
def test_each_setting_that_falls_short_is_named_with_its_mend(
    setting: dict[str, Any], said: str, mend: str
) -> None:
    text = gap(server("m", "", {**LOSSLESS, **setting}), *replicas(**WILLING))
    assert said in text
    assert mend in text


@pytest.mark.parametrize(
    ("version", "scope"), [("10.11.6-MariaDB", "GLOBAL"), ("5.7.44", "GLOBAL"), ("8.0.33", "PERSIST")]
)
def test_the_advice_fits_version_and_plugin(version: str, scope: str) -> None:
    old = {"semi_sync_master_new_names": False, "semi_sync_master_wait_point": "AFTER_COMMIT"}
    text = gap(server("m", "", {**LOSSLESS, **old}, version=version), *replicas(**WILLING))
    assert f"SET {scope} rpl_semi_sync_master_wait_point = 'AFTER_SYNC'" in text


def test_of_a_master_that_cannot_be_read_nothing_is_said() -> None:
    assert CODE not in str(structure(server("m", "", LOST), *replicas(**WILLING)))
