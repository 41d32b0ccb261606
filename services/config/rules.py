"""Checks the constraints between configuration keys, and derives values from other keys.

A violation of ``RULES`` rejects the configuration. ``with_derived_values`` fills in synonyms and derived
values. ``settings_warnings`` warns about settings that do not have the effect they suggest.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Any

from services.config.hook_commands import HOOK_KEYS, hook_command_warnings
from services.config.kinds import display_value
from services.config.raft_rules import RAFT_RULES, Rule, raft_warnings
from services.config.settings import KEYS, Settings, values_in_use

_PSEUDO_GTID_PATTERN = "drop view if exists `_pseudo_gtid_`"
_CONSUL_BATCH = (5, 64)
_BACKEND_KEY_DESCRIPTIONS = {
    "MySQLOrchestratorHost": "host of the backend server",
    "MySQLOrchestratorDatabase": "name of a database dedicated to orchestray",
    "MySQLOrchestratorUser": "account that has all privileges on the backend database",
}
_BACKEND_CERTIFICATE_KEYS = ("MySQLOrchestratorSSLCertFile", "MySQLOrchestratorSSLPrivateKeyFile")
_FLAG_SYNONYMS = {
    "DetachLostReplicasAfterMasterFailover": "DetachLostSlavesAfterMasterFailover",
    "MasterFailoverDetachReplicaMasterHost": "MasterFailoverDetachSlaveMasterHost",
}
_SYNONYMS = {
    "ReplicationLagQuery": "SlaveLagQuery",
    "PostponeReplicaRecoveryOnLagMinutes": "PostponeSlaveRecoveryOnLagMinutes",
    **_FLAG_SYNONYMS,
}
_UNSUPPORTED_FEATURE_KEYS = (
    "ServeAgentsHttp",
    "AutoPseudoGTID",
    "PseudoGTIDPattern",
    "GraphiteAddr",
    "SkipMaxScaleCheck",
)
"""Unsupported keys whose effect users would miss. Any value other than the default causes a warning."""


def _check_lag_query_synonyms(s: Settings) -> str | None:
    if s.ReplicationLagQuery and s.SlaveLagQuery and s.ReplicationLagQuery != s.SlaveLagQuery:
        return "ReplicationLagQuery: differs from its synonym SlaveLagQuery; remove SlaveLagQuery"
    return None


def _check_postpone_synonyms(s: Settings) -> str | None:
    new, old = s.PostponeReplicaRecoveryOnLagMinutes, s.PostponeSlaveRecoveryOnLagMinutes
    if new and old and new != old:
        return (
            f"PostponeReplicaRecoveryOnLagMinutes: is {new}, but its synonym "
            f"PostponeSlaveRecoveryOnLagMinutes is {old}; remove the synonym"
        )
    return None


def _check_sql_thread_options(s: Settings) -> str | None:
    if s.FailMasterPromotionIfSQLThreadNotUpToDate and s.DelayMasterPromotionIfSQLThreadNotUpToDate:
        return (
            "FailMasterPromotionIfSQLThreadNotUpToDate: is true, and so is "
            "DelayMasterPromotionIfSQLThreadNotUpToDate; set one of them to false"
        )
    return None


def _check_lag_limit(s: Settings) -> str | None:
    if s.FailMasterPromotionOnLagMinutes and not (s.ReplicationLagQuery or s.SlaveLagQuery):
        return (
            f"FailMasterPromotionOnLagMinutes: {s.FailMasterPromotionOnLagMinutes} requires "
            "ReplicationLagQuery; set that query, or set this key to 0"
        )
    return None


def _check_sqlite_file(s: Settings) -> str | None:
    if s.uses_sqlite and not s.SQLite3DataFile:
        return (
            f"SQLite3DataFile: is empty, but BackendDB is {display_value(s.BackendDB)}; set it to a file path"
        )
    return None


def _check_mysql_backend(s: Settings) -> str | None:
    missing = [name for name in _BACKEND_KEY_DESCRIPTIONS if not getattr(s, name)]
    if s.uses_sqlite or not missing or not (s.MySQLOrchestratorHost or s.MySQLOrchestratorDatabase):
        return None  # no host and no database means no backend, which is reported where one is needed
    what = _BACKEND_KEY_DESCRIPTIONS[missing[0]]
    return f"{missing[0]}: is empty, but BackendDB is {display_value(s.BackendDB)}; set it to the {what}"


def _check_backend_certificate(s: Settings) -> str | None:
    given = [name for name in _BACKEND_CERTIFICATE_KEYS if getattr(s, name)]
    if s.uses_sqlite or not s.MySQLOrchestratorUseMutualTLS or len(given) != 1:
        return None
    (missing,) = set(_BACKEND_CERTIFICATE_KEYS) - set(given)
    return f"{missing}: is empty, but {given[0]} is set; set both the certificate and its private key"


def _check_lease(s: Settings) -> str | None:
    if s.LeaseMilliseconds < 2 * s.LeaseRenewMilliseconds:
        return (
            f"LeaseMilliseconds: {s.LeaseMilliseconds} is less than twice LeaseRenewMilliseconds "
            f"({s.LeaseRenewMilliseconds}), so one slow renewal would lose the lease; increase it"
        )
    return None


def check_multi_auth_user(s: Settings) -> str | None:
    if s.AuthenticationMethod == "multi" and not s.HTTPAuthUser:
        return 'HTTPAuthUser: is empty, but AuthenticationMethod is "multi"; set a user name'
    return None


def _check_zookeeper_login(s: Settings) -> str | None:
    if ":" in s.ZkUser:
        return "ZkUser: contains a colon, which ZooKeeper does not allow; put the password in ZkPassword"
    if s.ZkUser and not s.ZkPassword:
        return "ZkPassword: is empty, but ZkUser is set; set its password"
    return None


RULES: tuple[Rule, ...] = (
    (("ReplicationLagQuery", "SlaveLagQuery"), _check_lag_query_synonyms),
    (("PostponeReplicaRecoveryOnLagMinutes", "PostponeSlaveRecoveryOnLagMinutes"), _check_postpone_synonyms),
    (
        ("FailMasterPromotionIfSQLThreadNotUpToDate", "DelayMasterPromotionIfSQLThreadNotUpToDate"),
        _check_sql_thread_options,
    ),
    (("FailMasterPromotionOnLagMinutes", "ReplicationLagQuery", "SlaveLagQuery"), _check_lag_limit),
    (("SQLite3DataFile", "BackendDB"), _check_sqlite_file),
    ((*_BACKEND_KEY_DESCRIPTIONS, "BackendDB"), _check_mysql_backend),
    ((*_BACKEND_CERTIFICATE_KEYS, "MySQLOrchestratorUseMutualTLS", "BackendDB"), _check_backend_certificate),
    *RAFT_RULES,
    (("LeaseMilliseconds", "LeaseRenewMilliseconds"), _check_lease),
    (("HTTPAuthUser", "AuthenticationMethod"), check_multi_auth_user),
    (("ZkUser", "ZkPassword"), _check_zookeeper_login),
)


def with_derived_values(s: Settings, given: Collection[str]) -> Settings:
    """Return the settings with synonyms merged and derived values filled in. ``given`` keys are explicit."""
    changes: dict[str, Any] = {
        "URLPrefix": f"/{s.URLPrefix.strip('/')}" if s.URLPrefix.strip("/") else "",
        "RaftAdvertise": s.RaftAdvertise or s.RaftBind,
        "DeadInstancePollSecondsMax": max(s.DeadInstancePollSecondsMax, s.InstancePollSeconds),
        "AuditToBackendDB": s.AuditToBackendDB or "AuditToBackendDB" not in given,  # always stored anyway
        "KVClusterMasterPrefix": s.KVClusterMasterPrefix.rstrip("/") + "/",
        "ReasonableLockedSemiSyncMasterSeconds": (
            s.ReasonableLockedSemiSyncMasterSeconds or s.ReasonableReplicationLagSeconds
        ),
        "ConsulMaxKVsPerTransaction": max(
            _CONSUL_BATCH[0], min(s.ConsulMaxKVsPerTransaction, _CONSUL_BATCH[1])
        ),
        **{new: getattr(s, new) or getattr(s, old) for new, old in _SYNONYMS.items()},
    }
    if s.RecoveryPeriodBlockSeconds == 0:  # 0 is not the default, so it was set explicitly
        changes["RecoveryPeriodBlockSeconds"] = 60 * s.RecoveryPeriodBlockMinutes
    if s.AutoPseudoGTID:
        changes |= {
            "PseudoGTIDPattern": _PSEUDO_GTID_PATTERN,
            "PseudoGTIDPatternIsFixedSubstring": True,
            "PseudoGTIDMonotonicHint": "asc:",
            "DetectPseudoGTIDQuery": "select 1",
        }
    return replace(s, **changes)


def _promotion_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    for key, sources in (
        ("PreventCrossDataCenterMasterFailover", ("DataCenterPattern", "DetectDataCenterQuery")),
        ("PreventCrossRegionMasterFailover", ("RegionPattern", "DetectRegionQuery")),
    ):
        if getattr(s, key) and not any(getattr(s, source) for source in sources):
            yield key, f"has no effect, because server locations are unknown; set {' or '.join(sources)}"
    for key in ("MasterFailoverDetachReplicaMasterHost", "MasterFailoverDetachSlaveMasterHost"):
        if getattr(s, key) and s.ApplyMySQLPromotionAfterMasterFailover:
            yield (
                key,
                "has no effect while ApplyMySQLPromotionAfterMasterFailover is true, because the promoted "
                "server's replication source is reset; remove it",
            )


def settings_warnings(s: Settings, given: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield (key, message) warnings for settings that do not have the effect they suggest.

    Pass the settings before adjustment. ``given`` lists the keys that a file sets explicitly.
    """
    seconds = s.RecoveryPeriodBlockSeconds
    if "RecoveryPeriodBlockMinutes" in given and seconds not in (0, 60 * s.RecoveryPeriodBlockMinutes):
        yield (
            "RecoveryPeriodBlockMinutes",
            (
                f"has no effect, because RecoveryPeriodBlockSeconds is {seconds}; "
                "set RecoveryPeriodBlockSeconds instead"
            ),
        )
    for new, old in _FLAG_SYNONYMS.items():
        if new in given and not getattr(s, new) and getattr(s, old):
            yield new, f"false has no effect while {old} is true; set {old} to false"
    if "DeadInstancePollSecondsMax" in given and s.DeadInstancePollSecondsMax < s.InstancePollSeconds:
        yield (
            "DeadInstancePollSecondsMax",
            (
                f"{s.DeadInstancePollSecondsMax} is less than InstancePollSeconds ({s.InstancePollSeconds}), "
                "which is used instead; make it at least as large"
            ),
        )
    yield from _promotion_warnings(s)
    yield from _backend_warnings(s)
    yield from _proxysql_warnings(s)
    low, high = _CONSUL_BATCH
    if not low <= s.ConsulMaxKVsPerTransaction <= high:
        yield "ConsulMaxKVsPerTransaction", f"{s.ConsulMaxKVsPerTransaction} is clamped to {low}..{high}"
    if s.AuthenticationMethod == "basic" and not s.HTTPAuthUser:
        yield "AuthenticationMethod", 'is "basic", but HTTPAuthUser is empty; set a user name'
    users = (s.ReplicationUser, *(values.get("ReplicationUser") for values in s.ClusterSettings.values()))
    if s.ReplicationPassword and not any(users):
        yield "ReplicationPassword", "has no effect while ReplicationUser is empty; set the user"
    for name, values in s.ClusterSettings.items():
        if values.get("ReplicationPassword") and not any(users):
            yield (
                "ClusterSettings",
                f"the ReplicationPassword of {display_value(name)} has no effect; set ReplicationUser",
            )
    if s.ZkPassword and not s.ZkUser:
        yield "ZkPassword", "has no effect while ZkUser is empty; set the user"
    yield from unsupported_key_warnings(s)
    yield from _name_check_warnings(s)
    yield from _hook_warnings(s)
    yield from raft_warnings(s)


def _name_check_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    uses_tls = {
        "MySQLTopology": s.MySQLTopologyUseMutualTLS or s.MySQLTopologyUseMixedTLS,
        "MySQLOrchestrator": s.MySQLOrchestratorUseMutualTLS,
    }
    for prefix, is_used in uses_tls.items():
        key, skips = f"{prefix}SSLVerifyHostname", f"{prefix}SSLSkipVerify"
        if getattr(s, key) and (getattr(s, skips) or not is_used):
            yield key, f"has no effect; set {prefix}UseMutualTLS to true, and {skips} to false"


def _backend_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    if s.uses_sqlite:
        return
    if s.MySQLOrchestratorSSLCAFile and not s.MySQLOrchestratorUseMutualTLS:
        yield (
            "MySQLOrchestratorSSLCAFile",
            "has no effect while MySQLOrchestratorUseMutualTLS is false; set that key to true",
        )
    if s.MySQLOrchestratorUseMutualTLS and not (
        s.MySQLOrchestratorSSLCAFile
        or s.MySQLOrchestratorSSLSkipVerify
        or s.MySQLOrchestratorSSLVerifyHostname
    ):
        yield (
            "MySQLOrchestratorUseMutualTLS",
            "is true, but the backend's certificate is not verified; set MySQLOrchestratorSSLCAFile",
        )


def _proxysql_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    def is_set(name: str) -> bool:
        return any(values_in_use(s, name))

    hostgroups = [name for name in ("ProxySQLWriterHostgroup", "ProxySQLHostgroups") if is_set(name)]
    if is_set("ProxySQLAdminAddress") and not hostgroups:
        fix = 'set ProxySQLWriterHostgroup, or "ProxySQLHostgroups": ["0"] for hostgroup 0'
        yield "ProxySQLAdminAddress", f"no writer hostgroup is configured; {fix}"
    elif hostgroups and not is_set("ProxySQLAdminAddress"):
        yield hostgroups[0], "has no effect, because no proxy is configured; set ProxySQLAdminAddress"


def _hook_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    for key in HOOK_KEYS:
        for number, command in enumerate(getattr(s, key), 1):
            for warning in hook_command_warnings(command):
                yield key, f"entry {number}, {display_value(command)}: {warning}"


def unsupported_key_warnings(s: Settings) -> Iterator[tuple[str, str]]:
    """Yield a (key, message) warning for each setting that asks for an unsupported feature."""
    for name in _UNSUPPORTED_FEATURE_KEYS:
        entry = KEYS[name]
        if getattr(s, name) != entry.default:
            yield name, f"has no effect: {entry.never}; remove it"
