"""Tests per-cluster overrides of settings (``ClusterSettings``)."""

from __future__ import annotations

import pickle

import pytest

from services.config import ConfigurationError, Settings, from_mapping, settings_for
from services.config.cluster_settings import BY_CLUSTER
from services.config.settings import KEYS
from services.policies.analysis import analysis_policy

BASE = {"BackendDB": "sqlite", "SQLite3DataFile": "/tmp/x.db", "PostFailoverProcesses": ["all"]}


def settings(by_cluster: object) -> Settings:
    return from_mapping({**BASE, "ClusterSettings": by_cluster}).settings


def test_the_most_specific_filter_wins_for_each_key() -> None:
    given = settings(
        {
            "shop": {"PostFailoverProcesses": ["shop"]},
            "*": {"PostFailoverProcesses": [], "HookTimeoutSeconds": 7},
            "alias~=^sh": {"HookTimeoutSeconds": 8, "RecoveryPeriodBlockSeconds": 9},
        }
    )
    of_shop, of_others = settings_for(given, "db1:3306", "shop"), settings_for(given, "db2:3306", "books")
    assert (of_shop.PostFailoverProcesses, of_shop.HookTimeoutSeconds) == (("shop",), 8)
    assert of_shop.RecoveryPeriodBlockSeconds == 9
    assert (of_others.PostFailoverProcesses, of_others.HookTimeoutSeconds) == ((), 7)
    assert pickle.loads(pickle.dumps(given)) == given


def test_a_cluster_without_overrides_gets_the_global_settings_object() -> None:
    plain = settings({})
    assert settings_for(plain, "db1:3306", "shop") is plain
    other = settings({"shop": {"HookTimeoutSeconds": 7}})
    assert settings_for(other, "db2:3306", "books") is other


@pytest.mark.parametrize(
    ("by_cluster", "why"),
    [
        ({"shop": {"HookTimeoutSeconds": "7s"}}, "HookTimeoutSeconds"),
        ({"shop": {"HookTimeoutSeconds": 0}}, "HookTimeoutSeconds"),
        ({"shop": {"BackendDB": "mysql"}}, '"BackendDB" cannot be set per cluster'),
        ({"shop": {"HookTimeout": 7}}, '"HookTimeout" is not a known key'),
        ({"shop": 7}, "is not an object"),
        ({"(": {}}, "is not a valid regular expression"),
    ],
)
def test_an_invalid_override_is_rejected_with_the_reason(by_cluster: object, why: str) -> None:
    with pytest.raises(ConfigurationError) as refused:
        settings(by_cluster)
    assert why in str(refused.value)
    assert "ClusterSettings" in str(refused.value)


def test_per_cluster_keys_have_an_effect_and_need_no_restart() -> None:
    assert [name for name in BY_CLUSTER if KEYS[name].never or KEYS[name].restart] == []


def test_a_deposed_master_is_reported_only_in_clusters_with_a_rejoin_policy() -> None:
    settings = from_mapping({"ClusterSettings": {"shop": {"RejoinPolicy": "auto"}}}).settings
    reports = analysis_policy(settings).reports_deposed
    assert (reports("db1:3306", "shop"), reports("db7:3306", "other")) == (True, False)


def test_a_key_counts_as_given_even_with_its_default_value_and_only_for_its_cluster() -> None:
    by_cluster = {"shop": {"DurabilityPolicy": "unmanaged"}}
    loaded = from_mapping({**BASE, "RejoinPolicy": "none", "ClusterSettings": by_cluster})
    keys = {"RejoinPolicy", "DurabilityPolicy", "OnLastReplicaLost"}
    assert loaded.keys_given_for("db1:3306", "shop") & keys == {"RejoinPolicy", "DurabilityPolicy"}
    assert loaded.keys_given_for("db2:3306", "billing") & keys == {"RejoinPolicy"}
