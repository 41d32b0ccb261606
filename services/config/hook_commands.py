"""Defines the hook keys and placeholders, and checks hook commands for mistakes.

Each placeholder has an equivalent environment variable. ``services.integrations.publish`` sets both.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from types import MappingProxyType

HOOK_KEYS = (
    "PreGracefulTakeoverProcesses",
    "OnFailureDetectionProcesses",
    "PreFailoverProcesses",
    "FenceProcesses",
    "PostMasterFailoverProcesses",
    "PostIntermediateMasterFailoverProcesses",
    "PostFailoverProcesses",
    "PostUnsuccessfulFailoverProcesses",
    "PostGracefulTakeoverProcesses",
    "PostTakeMasterProcesses",
    "PreRebuildProcesses",
    "RebuildProcesses",
)
"""The keys that contain hook commands, in the order of their events."""

PLACEHOLDERS = MappingProxyType(
    {
        "failureType": "ORC_FAILURE_TYPE",
        "instanceType": "ORC_INSTANCE_TYPE",
        "isMaster": "ORC_IS_MASTER",
        "isCoMaster": "ORC_IS_CO_MASTER",
        "failureDescription": "ORC_FAILURE_DESCRIPTION",
        "command": "ORC_COMMAND",
        "failedHost": "ORC_FAILED_HOST",
        "failedPort": "ORC_FAILED_PORT",
        "failureCluster": "ORC_FAILURE_CLUSTER",
        "failureClusterAlias": "ORC_FAILURE_CLUSTER_ALIAS",
        "failureClusterDomain": "ORC_FAILURE_CLUSTER_DOMAIN",
        "countReplicas": "ORC_COUNT_REPLICAS",
        "countSlaves": "ORC_COUNT_REPLICAS",
        "replicaHosts": "ORC_REPLICA_HOSTS",
        "slaveHosts": "ORC_REPLICA_HOSTS",
        "isDowntimed": "ORC_IS_DOWNTIMED",
        "autoMasterRecovery": "ORC_AUTO_MASTER_RECOVERY",
        "autoIntermediateMasterRecovery": "ORC_AUTO_INTERMEDIATE_MASTER_RECOVERY",
        "orchestratorHost": "ORC_ORCHESTRATOR_HOST",
        "recoveryUID": "ORC_RECOVERY_UID",
        "isSuccessful": "ORC_IS_SUCCESSFUL",
        "lostReplicas": "ORC_LOST_REPLICAS",
        "lostSlaves": "ORC_LOST_REPLICAS",
        "countLostReplicas": "ORC_COUNT_LOST_REPLICAS",
        "successorHost": "ORC_SUCCESSOR_HOST",
        "successorPort": "ORC_SUCCESSOR_PORT",
        "successorAlias": "ORC_SUCCESSOR_ALIAS",
        "successorBinlogCoordinates": "ORC_SUCCESSOR_BINLOG_COORDINATES",
    }
)
"""The environment variable for each placeholder. ``ORC_COUNT_LOST_REPLICAS`` is specific to orchestray."""

PLACEHOLDER = re.compile(r"\{(" + "|".join(PLACEHOLDERS) + r")\}")

# Matches anything that looks like a placeholder, except ${VARIABLE}, %{format}, @{…} and escaped braces.
_POSSIBLE_PLACEHOLDER = re.compile(r"(?<![$%@\\])\{([A-Za-z]+)\}")


def hook_command_warnings(command: str) -> Iterator[str]:
    """Yield a warning for an empty hook command, and for each unknown placeholder."""
    if not command.strip().removesuffix("&").strip():
        yield "is empty and is skipped; remove it"
    for name in dict.fromkeys(_POSSIBLE_PLACEHOLDER.findall(command)):
        if name not in PLACEHOLDERS:
            meant = next((known for known in PLACEHOLDERS if known.lower() == name.lower()), "")
            fix = f"; did you mean {{{meant}}}?" if meant else " and is left unchanged"
            yield f"{{{name}}} is not a placeholder{fix}"
