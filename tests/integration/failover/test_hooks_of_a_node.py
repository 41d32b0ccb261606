"""Hooks run by the leader of a real node: what they inherit from a Ray actor, and what they must not."""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from services.sandbox.topology import TopologySpec
from tests.conftest import MakeTopology
from tests.integration.conftest import MakeNode
from tests.support.changes.healing import SelfHealingCluster, self_healing_cluster
from tests.support.changes.replica_moves import Moves, running_topology
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until

_DUMP_PROCESS_STATE = (
    "env >{folder}/env; ls -l /proc/self/fd >{folder}/fds; grep ^Sig /proc/self/status >{folder}/signals; "
    "touch {folder}/looked"
)


@pytest.mark.long
def test_hooks_of_a_real_node_are_logged_and_inherit_no_secrets_files_or_signal_masks(
    make_node: MakeNode, make_topology: MakeTopology, tmp_path: Path
) -> None:
    topology = make_topology(replicas=2)
    account = topology.accounts.orchestray
    noted = tmp_path / "noted"
    hooks = {
        "OnFailureDetectionProcesses": [f"echo 'Detected {{failureType}} on {{failureCluster}}' >>{noted}"],
        "PreFailoverProcesses": [
            _DUMP_PROCESS_STATE.format(folder=tmp_path),
            f"echo 'pre {{notAPlaceholder}}' >>{noted}",
        ],
        "PostMasterFailoverProcesses": ["sleep 300"],
        "PostFailoverProcesses": [f'echo "now {{successorHost}}:{{successorPort}}" >>{noted}', "exit 9"],
        "HookTimeoutSeconds": 2,
        "MySQLTopologyPassword": "${ORCHESTRAY_PASSWORD}",
    }
    settings = {**settings_of(account, topology.master), **hooks}
    node = make_node(settings, environment={"ORCHESTRAY_PASSWORD": account.password, "WEBHOOK": "http://x"})
    node.start()
    assert "PreFailoverProcesses: entry 2" in node.log_text
    assert "{notAPlaceholder} is not a placeholder" in node.log_text
    node.wait_settled(topology.master, topology.replicas, 90)
    topology.master.kill()

    def promotion_line() -> str | None:
        lines = noted.read_text().splitlines() if noted.exists() else []
        return next((line for line in lines if line.startswith("now ")), None)

    promoted = wait_until(promotion_line, 60, lambda: node.log_text).removeprefix("now ")
    assert promoted in {str(server.key) for server in topology.replicas}
    detected = f"Detected DeadMaster on {topology.master.key}"
    assert noted.read_text().splitlines() in (
        [detected, "pre {notAPlaceholder}", f"now {promoted}"],
        ["pre {notAPlaceholder}", detected, f"now {promoted}"],
    )
    environment = dict(
        line.split("=", 1) for line in (tmp_path / "env").read_text().splitlines() if "=" in line
    )
    assert environment["WEBHOOK"] == "http://x"
    assert environment["ORC_FAILED_PORT"] == str(topology.master.port)
    assert not [name for name in environment if name.startswith("RAY_")]
    assert account.password not in (tmp_path / "env").read_text()
    descriptors = (tmp_path / "fds").read_text().splitlines()[1:]
    assert [line.split()[8] for line in descriptors] == ["0", "1", "2", "3"], descriptors
    blocked = dict(line.split() for line in (tmp_path / "signals").read_text().splitlines())
    assert int(blocked["SigBlk:"], 16) == 0
    ignored = int(blocked["SigIgn:"], 16)
    for number in (signal.SIGTERM, signal.SIGCHLD, signal.SIGPIPE, signal.SIGHUP):
        assert not ignored & 1 << (number - 1), number
    (recovery,) = node.api("audit-recovery")

    def steps() -> list[str]:
        return [step["Message"] for step in node.api(f"audit-recovery-steps/{recovery['UID']}")]

    wait_until(lambda: any("PostFailoverProcesses 2 of 2 ended" in step for step in steps()), 20, steps)
    assert any("took longer than 2 s" in step for step in steps() if "PostMaster" in step)
    node.wait_for_log(r"hook +.*PostFailoverProcesses 2 of 2: exit code 9")
    node.wait_for_log(r"hook +.*OnFailureDetectionProcesses 1 of 1 ended in .*exit code 0")
    assert account.password not in node.log_text


@pytest.mark.long
def test_a_co_master_that_is_replaced_within_a_second_is_reported_as_detected(server_binary, tmp_path):
    noted = tmp_path / "noted"
    with (
        running_topology(server_binary, TopologySpec(replicas=2, semi_sync=None)) as topology,
        ExitStack() as cleanups,
    ):
        asyncio.run(Moves.fresh(topology)("make-co-master b"))
        cluster = SelfHealingCluster(topology, cleanups)
        cluster.start_node(
            DurabilityPolicy="unmanaged",
            RejoinPolicy="auto",
            RebuildProcesses=[],
            RecoverIntermediateMasterClusterFilters=["*"],
            OnFailureDetectionProcesses=[f"echo {{failureType}} >>{noted}"],
        )
        cluster.until(lambda: cluster.rehearsal(topology.master)["SuccessorKey"]["Port"])
        cluster.write()
        topology.master.kill()
        cluster.wait_for_write()
        detections = cluster.until(lambda: cluster.node.api("audit-failure-detection"))
        (code,) = cluster.until(lambda: noted.exists() and noted.read_text().split())
        assert code.startswith("DeadCoMaster")
        assert [detection["AnalysisEntry"]["Analysis"] for detection in detections] == [code]


@pytest.mark.long
def test_a_recovery_is_active_until_its_last_hook_has_ended(mariadbd, tmp_path):
    def awaiting(name):
        return f"until [ -e {tmp_path}/{name} ]; do sleep 0.1; done"

    with self_healing_cluster(mariadbd) as cluster:
        hooks = [f"{awaiting('last')} &", awaiting("first")]
        old = cluster.start_node(PostFailoverProcesses=hooks, RecoveryPeriodBlockSeconds=600).wait_settled()
        old.kill()
        node, new = cluster.node, cluster.master()
        paths = ["all-active-recoveries", "audit-recovery?activeOnly=true"]
        paths += [f"active-cluster-recovery/{server.key}" for server in (old, new)]

        def pending():
            return [[one["PostProcessingPending"] for one in node.api(path)] for path in paths]

        (recovery,) = cluster.until(lambda: [one for one in node.api(paths[0]) if one["IsSuccessful"]])
        assert pending() == [[True]] * 4
        (tmp_path / "first").touch()
        cluster.until(lambda: "2 of 2 ended" in str(node.api(f"audit-recovery-steps/{recovery['UID']}")))
        time.sleep(0.5)
        assert pending() == [[True]] * 4
        assert [one["UID"] for one in node.api("v2/recoveries?activeOnly=true")["Recoveries"]] == [
            recovery["UID"]
        ]
        (tmp_path / "last").touch()
        cluster.until(lambda: pending() == [[]] * 4)
        assert [one["PostProcessingPending"] for one in node.api("audit-recovery")] == [False]
        (replica,) = set(cluster.running) - {new}
        (link,) = node.api(f"instance-channels/{replica.host}/{replica.port}")
        assert link["MasterKey"]["Port"] == new.port
