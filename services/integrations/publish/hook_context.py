"""The details of a failure and its recovery that hooks receive, as environment variables and as JSON."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class HookContext:
    """The input of a hook. Server lists hold ``host:port``; ``successor_host`` is "" without a successor."""

    failure_type: str
    instance_type: str
    is_master: bool
    is_co_master: bool
    failure_description: str
    command: str = ""
    failed_host: str
    failed_port: int
    failure_cluster: str
    failure_cluster_alias: str
    failure_cluster_domain: str
    count_replicas: int
    replica_hosts: tuple[str, ...]
    is_downtimed: bool
    auto_master_recovery: bool
    auto_intermediate_master_recovery: bool
    orchestrator_host: str
    recovery_uid: str
    aliases: Mapping[str, str] = field(default_factory=dict)
    """The alias of each server that has one."""
    lost_replicas: tuple[str, ...] = ()
    successor_host: str = ""
    successor_port: int = 0
    successor_alias: str = ""
    successor_binlog_coordinates: str = ""
    more: Mapping[str, str] = field(default_factory=dict)
    """Additional environment variables, which rebuild hooks use."""

    def with_donor(self, host: str, port: int) -> HookContext:
        return replace(self, more={**self.more, "ORC_DONOR_HOST": host, "ORC_DONOR_PORT": str(port)})

    def variables(self) -> Mapping[str, str]:
        """Return the ``ORC_*`` environment variables. Successor variables are set only if there is one."""
        variables = {
            **self.more,
            "ORC_FAILURE_TYPE": self.failure_type,
            "ORC_INSTANCE_TYPE": self.instance_type,
            "ORC_IS_MASTER": _format_bool(self.is_master),
            "ORC_IS_CO_MASTER": _format_bool(self.is_co_master),
            "ORC_FAILURE_DESCRIPTION": self.failure_description,
            "ORC_COMMAND": self.command,
            "ORC_FAILED_HOST": self.failed_host,
            "ORC_FAILED_PORT": str(self.failed_port),
            "ORC_FAILURE_CLUSTER": self.failure_cluster,
            "ORC_FAILURE_CLUSTER_ALIAS": self.failure_cluster_alias,
            "ORC_FAILURE_CLUSTER_DOMAIN": self.failure_cluster_domain,
            "ORC_COUNT_REPLICAS": str(self.count_replicas),
            "ORC_REPLICA_HOSTS": ",".join(self.replica_hosts),
            "ORC_IS_DOWNTIMED": _format_bool(self.is_downtimed),
            "ORC_AUTO_MASTER_RECOVERY": _format_bool(self.auto_master_recovery),
            "ORC_AUTO_INTERMEDIATE_MASTER_RECOVERY": _format_bool(self.auto_intermediate_master_recovery),
            "ORC_ORCHESTRATOR_HOST": self.orchestrator_host,
            "ORC_RECOVERY_UID": self.recovery_uid,
            "ORC_IS_SUCCESSFUL": _format_bool(bool(self.successor_host)),
            "ORC_LOST_REPLICAS": ",".join(self.lost_replicas),
            "ORC_COUNT_LOST_REPLICAS": str(len(self.lost_replicas)),
        }
        if self.successor_host:
            variables["ORC_SUCCESSOR_HOST"] = self.successor_host
            variables["ORC_SUCCESSOR_PORT"] = str(self.successor_port)
            variables["ORC_SUCCESSOR_ALIAS"] = self.successor_alias
            if self.successor_binlog_coordinates:
                variables["ORC_SUCCESSOR_BINLOG_COORDINATES"] = self.successor_binlog_coordinates
        return {name: value.replace("\0", "") for name, value in variables.items()}

    def to_json(self) -> str:
        values = {entry.name: getattr(self, entry.name) for entry in fields(self)}
        if not self.more:
            del values["more"]  # during an upgrade, a release without this field may resume the recovery
        return json.dumps(values)

    @classmethod
    def from_json(cls, text: str) -> HookContext:
        values = json.loads(text)
        for name in ("replica_hosts", "lost_replicas"):
            values[name] = tuple(values[name])
        return cls(**values)


def _format_bool(value: bool) -> str:
    return "true" if value else "false"
