"""Hooks get every variable that orchestrator documents, with the right value."""

from __future__ import annotations

import pytest

from services.config.hook_commands import PLACEHOLDERS
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.shell_text import substitute_placeholders
from tests.unit.integrations.publish.samples import failure_context, promotion_context

VALUES = {
    "failureType": "DeadMaster",
    "instanceType": "master",
    "isMaster": "true",
    "isCoMaster": "false",
    "command": "",
    "failedHost": "db1",
    "failedPort": "3306",
    "failureCluster": "db1:3306",
    "failureClusterAlias": "orders",
    "failureClusterDomain": "orders.example",
    "countReplicas": "2",
    "countSlaves": "2",
    "replicaHosts": "db2:3306,db3:3307",
    "slaveHosts": "db2:3306,db3:3307",
    "isDowntimed": "false",
    "autoMasterRecovery": "true",
    "autoIntermediateMasterRecovery": "false",
    "orchestratorHost": "node-1",
    "recoveryUID": "1:abc",
    "isSuccessful": "true",
    "lostReplicas": "db3:3307",
    "lostSlaves": "db3:3307",
    "countLostReplicas": "1",
    "successorHost": "db2",
    "successorPort": "3306",
    "successorAlias": "second",
    "successorBinlogCoordinates": "binlog.000007:4711",
}

ORCHESTRATOR_VARIABLES = {
    "ORC_FAILURE_TYPE",
    "ORC_INSTANCE_TYPE",
    "ORC_IS_MASTER",
    "ORC_IS_CO_MASTER",
    "ORC_FAILURE_DESCRIPTION",
    "ORC_COMMAND",
    "ORC_FAILED_HOST",
    "ORC_FAILED_PORT",
    "ORC_FAILURE_CLUSTER",
    "ORC_FAILURE_CLUSTER_ALIAS",
    "ORC_FAILURE_CLUSTER_DOMAIN",
    "ORC_COUNT_REPLICAS",
    "ORC_IS_DOWNTIMED",
    "ORC_AUTO_MASTER_RECOVERY",
    "ORC_AUTO_INTERMEDIATE_MASTER_RECOVERY",
    "ORC_ORCHESTRATOR_HOST",
    "ORC_IS_SUCCESSFUL",
    "ORC_LOST_REPLICAS",
    "ORC_REPLICA_HOSTS",
    "ORC_RECOVERY_UID",
}
SUCCESSOR_VARIABLES = {
    "ORC_SUCCESSOR_HOST",
    "ORC_SUCCESSOR_PORT",
    "ORC_SUCCESSOR_ALIAS",
    "ORC_SUCCESSOR_BINLOG_COORDINATES",
}


def test_the_placeholders_match_orchestrators() -> None:
    assert set(PLACEHOLDERS) == {*VALUES, "failureDescription"}


@pytest.mark.parametrize("name", VALUES)
def test_each_placeholder_has_its_value(name: str) -> None:
    assert substitute_placeholders(f"<{{{name}}}>", promotion_context().variables()) == f"<{VALUES[name]}>"


def test_the_environment_has_all_of_orchestrators_variables() -> None:
    additions = {"ORC_COUNT_LOST_REPLICAS"}
    assert set(failure_context().variables()) == ORCHESTRATOR_VARIABLES | additions
    assert set(promotion_context().variables()) == ORCHESTRATOR_VARIABLES | additions | SUCCESSOR_VARIABLES
    assert failure_context().variables()["ORC_IS_SUCCESSFUL"] == "false"


def test_unknown_successor_coordinates_are_omitted() -> None:
    without = promotion_context(successor_binlog_coordinates="").variables()
    assert "ORC_SUCCESSOR_BINLOG_COORDINATES" not in without
    assert substitute_placeholders("{successorBinlogCoordinates}", without) == "{successorBinlogCoordinates}"


def test_successor_placeholders_are_not_replaced_without_a_successor() -> None:
    text = "to {successorHost}:{successorPort} ({successorAlias})"
    assert substitute_placeholders(text, failure_context().variables()) == text


def test_a_context_survives_a_json_round_trip() -> None:
    assert HookContext.from_json(promotion_context().to_json()) == promotion_context()


def test_nul_characters_are_removed_from_values() -> None:
    assert failure_context(failure_cluster_alias="a\0b").variables()["ORC_FAILURE_CLUSTER_ALIAS"] == "ab"
