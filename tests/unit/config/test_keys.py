"""Every key of orchestrator exists with the same type and default, and its value is validated."""

from __future__ import annotations

import dataclasses
import pickle

import pytest

from services.config import KEYS, OWN_KEYS, FrozenMap, Secret, Settings, from_mapping
from tests.unit.config.helpers import problem_with
from tests.unit.config.orchestrator_keys import ORCHESTRATOR_KEYS

TYPES = {
    "bool": bool,
    "int": int,
    "uint": int,
    "int64": int,
    "float": float,
    "string": str,
    "[]string": tuple,
    "[]regex": tuple,
    "map": FrozenMap,
}
SECRETS = {
    "MySQLOrchestratorPassword",
    "MySQLTopologyPassword",
    "HTTPAuthPassword",
    "ConsulAclToken",
    "OAuthClientSecret",
    "RaftSecret",
    "RaftSecondSecret",
}
OWN_DEFAULTS = {
    "MySQLTopologySSLVerifyHostname": False,
    "MySQLOrchestratorSSLVerifyHostname": False,
    "InstanceHeartbeatMilliseconds": 500,
    "FailureHoldDownMilliseconds": 0,
    "FailureHoldDownMillisecondsByCluster": FrozenMap(),
    "ClusterSettings": FrozenMap(),
    "ProbeActorsMax": 0,
    "PrometheusEnabled": True,
    "PrometheusWithoutPassword": False,
    "LogFormat": "text",
    "FailRecoveryOnFailedPostFailoverProcesses": False,
    "HTTPReadOnlyPassword": Secret(),
    "AllowChangesByGet": True,
    "ChangesPerMinute": 6000,
    "AuthProxies": (),
    "EtcdAddress": "",
    "EtcdUser": "",
    "ProxySQLAdminAddress": "",
    "ProxySQLAdminPort": 6032,
    "ProxySQLAdminUser": "admin",
    "ProxySQLAdminPassword": Secret(),
    "ProxySQLAdminUseTLS": False,
    "ProxySQLAdminSSLCAFile": "",
    "ProxySQLWriterHostgroup": 0,
    "ProxySQLReaderHostgroup": 0,
    "ProxySQLHostgroups": (),
    "ProxySQLPreFailoverAction": "offline_soft",
    "ProxySQLDrainMilliseconds": 1000,
    "HAProxyAgentAddress": "",
    "HAProxyAgentAllowedNetworks": (),
    "RequireFollowingProxies": True,
    "HAProxyHosts": (),
    "HAProxyWriterPort": 0,
    "HostnameReplacements": {},
    "MySQLTopologyAllowedNetworks": (),
    "AllowCleartextPasswords": False,
    "MySQLTopologyPreferTLS": True,
    "ReplicationUser": "",
    "ReplicationPassword": Secret(),
    "ZkUser": "",
    "ZkPassword": Secret(),
    "PublishReaders": False,
    "EtcdPassword": Secret(),
    **{f"{store}SSL{file}File": "" for store in ("Consul", "Etcd") for file in ("CA", "Cert", "PrivateKey")},
    "ObserveOnly": False,
    "WebhookURL": Secret(),
    "WebhookSecret": Secret(),
    "SlackWebhookURL": Secret(),
    "TeamsWebhookURL": Secret(),
    "PagerDutyRoutingKey": Secret(),
    "PagerDutyURL": "https://events.pagerduty.com/v2/enqueue",
    "WebhookRetrySeconds": 600,
    "WebhookFindings": False,
    "LeaseMilliseconds": 3000,
    "LeaseRenewMilliseconds": 1000,
    "NodeDirectory": "",
    "EnvironmentFile": "",
    "UnresponsiveMasterSeconds": 3,
    "AbsentReplicaSeconds": 5,
    "RaftSecondSecret": Secret(""),
    "WitnessWaitMilliseconds": 500,
    "StuckCommitSeconds": 10,
    "ReplaceLivingMasterAfterSeconds": FrozenMap(),
    "RecoveryRetryMaxSeconds": 60,
    "AheadReplicaWaitSeconds": None,
    "SetupName": "orchestray",
    "FenceOldMasterSeconds": 86400,
    "RejoinPolicy": "none",
    "RejoinByRewind": False,
    "TestReplicationLogins": True,
    "CloseConnectionsAfterTakeover": False,
    "CloseConnectionsAgainAfterSeconds": 0,
    "DurabilityPolicy": "unmanaged",
    "OnLastReplicaLost": "block",
    "MoveScheduledEvents": False,
    "PreRebuildProcesses": (),
    "RebuildProcesses": (),
    "RebuildTimeoutSeconds": 86400,
    "RebuildConcurrencyMax": 2,
    "ExternalSourceFilters": (),
    "MySQLTopologySecondPassword": Secret(),
    "MySQLTopologyCredentialsByHost": {},
    "SavedTransactionsDirectory": "",
    "MySQLOrchestratorTableEngine": "InnoDB",
    "RestartLeaderAfterSeconds": 5,
    "FenceProcesses": (),
    "FenceProcessesRequired": True,
    "HookTimeoutSeconds": 60,
    "PreFailoverProcessesTimeoutSeconds": 0,
    "HookAsyncTimeoutSeconds": 3600,
    "HookOutputBytes": 4096,
    "RaftSecret": Secret(""),
    "RaftSSLCertFile": "",
    "RaftSSLPrivateKeyFile": "",
    "RaftSSLCAFile": "",
    "RaftQuorumOfEyes": True,
}


def _as_json(value: object) -> object:
    if isinstance(value, Secret):
        return value.reveal()
    if isinstance(value, tuple):
        return list(value)
    return dict(value) if isinstance(value, FrozenMap) else value


def test_the_key_table_has_orchestrators_201_keys_and_orchestrays_own() -> None:
    names = [name for name, _, _ in ORCHESTRATOR_KEYS]
    assert len(names) == len(set(names)) == 201
    assert set(KEYS) == set(names) | set(OWN_DEFAULTS)
    assert len(KEYS) == len(names) + len(OWN_DEFAULTS)


@pytest.mark.parametrize(("name", "kind", "default"), ORCHESTRATOR_KEYS)
def test_a_key_of_orchestrator_has_its_type_and_default(name: str, kind: str, default: object) -> None:
    value = getattr(Settings(), name)
    assert type(value) is (Secret if name in SECRETS else TYPES[kind])
    assert _as_json(value) == default
    assert KEYS[name].is_secret == (name in SECRETS)
    assert type(KEYS[name].kind.read(default)) is type(value)


@pytest.mark.parametrize(("name", "default"), OWN_DEFAULTS.items())
def test_a_key_of_orchestray_has_its_default_and_a_description(name: str, default: object) -> None:
    (key,) = (key for key in OWN_KEYS if key.name == name)
    assert getattr(Settings(), name) == key.default == default
    assert key.meaning
    assert key.unit or not isinstance(default, int) or isinstance(default, bool)


@pytest.mark.parametrize(("name", "kind", "default"), ORCHESTRATOR_KEYS)
def test_every_key_refuses_a_value_of_another_type(name: str, kind: str, default: object) -> None:
    wrong: object = "no" if kind in ("bool", "int", "uint", "int64", "float") else 17
    assert problem_with({name: wrong}).startswith(f"{name}: ")


@pytest.mark.parametrize(
    ("name", "kind"), [(name, kind) for name, kind, _ in ORCHESTRATOR_KEYS if kind == "uint"]
)
def test_unsigned_keys_refuse_negative_numbers(name: str, kind: str) -> None:
    problem = problem_with({name: -1})
    assert problem.startswith(f"{name}: -1 is out of range; use a whole number from ")


def test_settings_cannot_be_changed() -> None:
    settings = from_mapping({"ClusterNameToAlias": {"a": "b"}}).settings
    with pytest.raises(dataclasses.FrozenInstanceError):
        settings.Debug = True  # type: ignore[misc]
    assert not hasattr(settings, "__dict__")
    with pytest.raises(TypeError):
        settings.ClusterNameToAlias["a"] = "c"  # type: ignore[index]


def test_settings_survive_pickling() -> None:
    settings = from_mapping(
        {
            "ClusterNameToAlias": {"a": "b"},
            "MySQLTopologyPassword": "secret",
            "RecoverMasterClusterFilters": ["*"],
        }
    ).settings
    copy = pickle.loads(pickle.dumps(settings))
    assert copy == settings
    assert hash(copy) == hash(settings)
    assert copy.MySQLTopologyPassword.reveal() == "secret"


def test_repr_shows_only_non_default_values() -> None:
    assert repr(Settings()) == "Settings()"
    assert (
        repr(Settings(InstancePollSeconds=1, ReadOnly=True))
        == "Settings(ReadOnly=True, InstancePollSeconds=1)"
    )
