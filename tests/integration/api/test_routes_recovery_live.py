"""The API of a live node before a failure, and during and after two recoveries."""

from __future__ import annotations

import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.nodes.live_routes import (
    get_bare,
    get_details,
    key,
    run_client,
    sorted_keys,
)  # fmt: skip
from tests.support.nodes.node import WatchedCluster, key_of, keys_of, run_watched_cluster
from tests.support.outside.orchestrator_shapes import field_names, shape_mismatches
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def settled_cluster(mysqld: Mysqld) -> Iterator[WatchedCluster]:
    """Start a master with two replicas, the second of which has a replica of its own."""
    spec = TopologySpec(replicas=2, below_last=1, semi_sync="lossless")
    # Do not let a busy machine get an actor replaced for being slow. That is not tested here.
    settings = {"RecoverIntermediateMasterClusterFilters": ["shop"], "RestartLeaderAfterSeconds": 30}
    with run_watched_cluster(mysqld, spec, **settings) as watched_cluster:
        watched_cluster.node.wait_settled(watched_cluster.topology.master, watched_cluster.topology.replicas)
        yield watched_cluster


# Changes to a healthy topology, and the client's output for it


def _check_forget_and_discover(settled_cluster: WatchedCluster) -> None:
    """Forget a leaf, which is rediscovered through its source, and then the cluster, which is not."""
    leaf, replica2 = settled_cluster.topology.below[0], settled_cluster.topology.replicas[1]
    assert get_details(settled_cluster, "forget/{leaf}", "Key") == key(leaf)
    others = [server for server in settled_cluster.topology.servers if server is not leaf]
    settled_cluster.node.wait_instances(others)
    settled_cluster.node.wait_instances(settled_cluster.topology.servers, 90)  # its source still lists it
    assert run_client(settled_cluster, "forget", "-i", str(leaf.key)) == (0, [], "")
    settled_cluster.node.wait_instances(others)
    assert run_client(settled_cluster, "discover", "-i", str(leaf.key)) == (0, [str(leaf.key)], "")
    settled_cluster.node.wait_instances(settled_cluster.topology.servers)
    assert get_details(settled_cluster, "forget-cluster/{cluster}", "null") is None
    assert get_details(settled_cluster, f"discover/{replica2.host}/{replica2.port}", "Instance")[
        "Key"
    ] == key(replica2)
    settled_cluster.node.wait_settled(settled_cluster.topology.master, settled_cluster.topology.replicas)
    settled_cluster.node.wait_instances(settled_cluster.topology.servers)


def _check_register_candidate(settled_cluster: WatchedCluster) -> None:
    replica1 = settled_cluster.topology.replicas[0]
    for rule in ("must_not", "prefer_not", "neutral"):
        assert get_details(settled_cluster, "register-candidate/{one}/" + rule, "Key") == key(replica1)
        wait_until(
            lambda rule=rule: settled_cluster.node.instances()[str(replica1.key)]["PromotionRule"] == rule, 10
        )
    assert run_client(settled_cluster, "register-candidate", "-i", str(replica1.key), "-R", "prefer") == (
        0,
        [str(replica1.key)],
        "",
    )
    wait_until(lambda: settled_cluster.node.instances()[str(replica1.key)]["IsCandidate"], 10)
    assert settled_cluster.node.instances()[str(replica1.key)]["PromotionRule"] == "prefer"


def _check_client_on_healthy_cluster(settled_cluster: WatchedCluster) -> None:
    master, (replica1, replica2), leaf = (
        settled_cluster.topology.master,
        settled_cluster.topology.replicas,
        settled_cluster.topology.below[0],
    )
    expected = {
        ("clusters",): [str(master.key)],
        ("all-instances",): sorted_keys(settled_cluster.topology.servers),
        ("which-cluster-master", "-i", str(leaf.key)): [str(master.key)],
        ("which-cluster-master", "-a", str(master.key)): [str(master.key)],
        ("which-master", "-i", str(leaf.key)): [str(replica2.key)],
        ("which-master", "-i", str(master.key)): [":0"],
        ("which-replicas", "-i", str(master.key)): sorted_keys((replica1, replica2)),
        ("which-slaves", "-i", str(leaf.key)): [],
        ("replication-analysis",): [],
        ("ack-all-recoveries", "-r", "nothing to do"): ["nothing to do"],
        ("api", "-P", "clusters"): [f'[ "{master.key}" ]'],
    }
    for arguments, lines in expected.items():
        assert (arguments, *run_client(settled_cluster, *arguments)) == (arguments, 0, lines, "")
    for path in (
        "replication-analysis", "replication-analysis/{cluster}", "replication-analysis/instance/{master}",
        "replication-analysis/nobody",
    ):  # fmt: skip
        assert get_details(settled_cluster, path, "[ReplicationAnalysis]") == []
    assert get_details(settled_cluster, "check-global-recoveries", "str") == "enabled"


def _check_rehearsal_and_disabled_recoveries(settled_cluster: WatchedCluster) -> None:
    """Check that the rehearsal predicts the failover of the next step."""
    replica1 = str(settled_cluster.topology.replicas[0].key)
    name = str(settled_cluster.topology.master.key)
    status, lines, _ = run_client(settled_cluster, "rehearse", "-a", name)
    assert (status, "Nothing would hold the recovery back." in lines) == (0, True), lines
    assert lines[1].startswith(f"  {replica1} would take over; lost: no acknowledged transactions")
    assert run_client(settled_cluster, "disable-recoveries", "-a", name, "-o", "ann", "-r", "disks")[:2] == (
        0,
        [name],
    )
    (line,) = run_client(settled_cluster, "outlook")[1]
    assert f"no recovery: recoveries of cluster {name} are disabled by ann (disks)" in line
    assert run_client(settled_cluster, "enable-recoveries", "-a", name)[:2] == (0, [name])
    assert run_client(settled_cluster, "outlook")[1][0].startswith("  ")


# The master dies


def _check_audit_of_automatic_recovery(settled_cluster: WatchedCluster) -> None:
    master, (replica1, replica2), cluster = (
        settled_cluster.topology.master,
        settled_cluster.topology.replicas,
        settled_cluster.topology.master.key,
    )
    master.kill()
    recovery = wait_until(
        lambda: finished_recovery(settled_cluster), 60, lambda: settled_cluster.node.log_text
    )
    assert shape_mismatches(recovery, "Recovery") == []
    assert recovery["IsSuccessful"]
    assert recovery["SuccessorKey"] == key(replica1)
    assert recovery["LostReplicas"] == []
    assert recovery["AllErrors"] == [""]
    assert recovery["RecoveryEndTimestamp"] > ""
    assert recovery["Acknowledged"] is False
    assert set(map(key_of, recovery["ParticipatingInstanceKeys"])) <= set(
        sorted_keys(settled_cluster.topology.servers)
    )
    entry = recovery["AnalysisEntry"]
    assert list(entry) == field_names("ReplicationAnalysis")
    assert (entry["AnalyzedInstanceKey"], entry["Analysis"]) == (key(master), "DeadMaster")
    assert entry["ClusterDetails"]["ClusterName"] == str(cluster)
    assert entry["CountReplicas"] == 2
    assert sorted(map(key_of, entry["Replicas"])) == sorted_keys((replica1, replica2))

    # The recovery has priority on the store, so its detection is recorded afterwards.
    detection = wait_until(lambda: detection_of(settled_cluster, recovery["Id"]), 10)
    recovery = get_bare(settled_cluster, "audit-recovery", "[Recovery]")[0]
    assert detection["Id"] == recovery["LastDetectionId"]
    assert detection["IsActive"] is False, "its active period ended with the recovery"
    assert detection["AnalysisEntry"]["Analysis"] == "DeadMaster"
    assert detection["AnalysisEntry"]["StartActivePeriod"] == detection["RecoveryStartTimestamp"]
    settled_cluster.node.wait_settled(replica1, [replica2])


def _check_explain_and_replay(settled_cluster: WatchedCluster) -> None:
    uid, replica1 = (
        settled_cluster.node.api("audit-recovery")[0]["UID"],
        str(settled_cluster.topology.replicas[0].key),
    )
    status, lines, _ = run_client(settled_cluster, "explain", "--uid", uid)
    assert (status, f"Decision: promote {replica1}" in lines) == (0, True), lines
    assert any("unreachable" in line for line in lines), "the old master was rechecked"
    assert run_client(settled_cluster, "replay", "--uid", uid)[1][-1] == "Replay: same decision, same steps."


def detection_of(watched_cluster: WatchedCluster, recovery: int) -> dict[str, Any] | None:
    """Return the failure detection that the audit links to this recovery."""
    found = get_bare(watched_cluster, "audit-failure-detection", "[Detection]")
    return next((item for item in found if item["RelatedRecoveryId"] == recovery), None)


def finished_recovery(watched_cluster: WatchedCluster) -> dict[str, Any] | None:
    """Return the newest recovery if it has finished."""
    found = watched_cluster.node.api("audit-recovery")
    return found[0] if found and found[0]["RecoveryEndTimestamp"] else None


def _check_audit_route_variants(settled_cluster: WatchedCluster) -> None:
    # Once its block period is over, the recovery's record no longer changes.
    wait_until(lambda: not get_bare(settled_cluster, "audit-recovery", "[Recovery]")[0]["IsActive"], 20)
    (recovery,) = get_bare(settled_cluster, "audit-recovery", "[Recovery]")
    old, uid = settled_cluster.topology.master.key, recovery["UID"]
    quoted = urllib.parse.quote(uid)
    for form in (
        "/0", f"/id/{recovery['Id']}", f"/uid/{uid}", f"/uid/{quoted}", f"/cluster/{old}",
        f"/cluster/{old}/0", f"/alias/{old}", f"/alias/{old}/0", "?unacknowledged=true",
    ):  # fmt: skip
        assert get_bare(settled_cluster, f"audit-recovery{form}", "[Recovery]") == [recovery], form
    for form in ("/1", f"/id/{recovery['Id'] + 1}", f"/cluster/{old}/1", f"/alias/{old}/1"):
        assert get_bare(settled_cluster, f"audit-recovery{form}", "[Recovery]") == [], form
    detections = get_bare(settled_cluster, "audit-failure-detection", "[Detection]")
    assert [item["Id"] for item in detections] == sorted((item["Id"] for item in detections), reverse=True)
    ours = [
        item for item in detections if item["AnalysisEntry"]["ClusterDetails"]["ClusterAlias"] == str(old)
    ]
    assert ours
    for form, wanted in (("/0", detections), (f"/alias/{old}", ours), (f"/alias/{old}/0", ours)):
        assert get_bare(settled_cluster, f"audit-failure-detection{form}", "[Detection]") == wanted, form
    newest = detections[0]
    assert get_bare(settled_cluster, f"audit-failure-detection/id/{newest['Id']}", "[Detection]") == [newest]

    steps = get_bare(settled_cluster, f"audit-recovery-steps/{uid}", "[RecoveryStep]")
    assert len(steps) > 3
    assert [step["Id"] for step in steps] == sorted(step["Id"] for step in steps), "oldest first"
    assert {step["RecoveryUID"] for step in steps} == {uid}
    assert get_bare(settled_cluster, f"audit-recovery-steps/{quoted}/", "[RecoveryStep]") == steps
    for form in (
        f"cluster-recovery/{old}",
        f"instance-recovery/{host_and_port(settled_cluster.topology.replicas[0])}",
    ):
        assert [
            item["Id"] for item in get_bare(settled_cluster, f"recently-active-{form}", "[Recovery]")
        ] == [recovery["Id"]]


def host_and_port(server: MySQLServer) -> str:
    return f"{server.host}/{server.port}"


def _check_topology_after_failover(settled_cluster: WatchedCluster) -> None:
    """Check that the cluster is named after its new master, and that the old one is reported as dead."""
    master, (replica1, replica2), leaf = (
        settled_cluster.topology.master,
        settled_cluster.topology.replicas,
        settled_cluster.topology.below[0],
    )
    assert str(replica1.key) in get_bare(settled_cluster, "clusters", "[str]")
    assert run_client(settled_cluster, "which-cluster-master", "-i", str(leaf.key)) == (
        0,
        [str(replica1.key)],
        "",
    )
    assert key_of(get_bare(settled_cluster, f"master/{replica1.key}", "Instance")["Key"]) == str(replica1.key)
    members = get_bare(settled_cluster, f"cluster/{replica1.key}", "[Instance]")
    assert keys_of(members) == sorted_keys((replica1, replica2, leaf))
    dead = get_bare(settled_cluster, "instance/{master}", "Instance")
    assert not dead["IsLastCheckValid"]
    assert "last_check_invalid" in dead["Problems"]
    # A server lost in recovery is downtimed, and downtimed servers are not listed as problems.
    assert get_bare(settled_cluster, "problems", "[Instance]") == []
    assert get_bare(settled_cluster, "downtimed", "[Instance]")[0]["Key"] == key(master)
    assert (dead["IsDowntimed"], dead["DowntimeReason"]) == (True, "lost-in-recovery")
    assert dead["DowntimeOwner"] == settled_cluster.node.api("health")["Hostname"]
    assert shape_mismatches(dead["DowntimeEndTimestamp"], "computed") == []
    assert dead["ElapsedDowntime"] > 0
    tree = get_details(settled_cluster, f"topology/{replica1.key}", "str").splitlines()
    assert [line.split(" [")[0].rstrip() for line in tree] == [
        str(replica1.key), f"+ {replica2.key}", f"  + {leaf.key}",
    ]  # fmt: skip


def _check_repeated_recover_requests(settled_cluster: WatchedCluster) -> None:
    """Check that a repeated request succeeds (the old client sends each twice) and a different one fails."""
    replica1, replica2 = settled_cluster.topology.replicas
    assert get_details(settled_cluster, "recover/{master}", "Key") == key(replica1)
    assert get_details(settled_cluster, "recover/{master}/{one}", "Key") == key(replica1)
    assert get_details(settled_cluster, "recover-lite/{master}?skipProcesses=true", "Key") == key(replica1)
    assert get_details(settled_cluster, "recover/{master}/{two}", "Key", "ERROR") == key(
        settled_cluster.topology.master
    )
    assert get_details(settled_cluster, "recover/{two}", "Key", "ERROR") == key(replica2)
    assert run_client(settled_cluster, "recover", "-i", str(settled_cluster.topology.master.key)) == (
        0,
        [str(replica1.key)],
        "",
    )
    assert len(get_bare(settled_cluster, "audit-recovery", "[Recovery]")) == 1


def _check_acknowledgements(settled_cluster: WatchedCluster) -> None:
    (recovery,) = get_bare(settled_cluster, "audit-recovery", "[Recovery]")
    assert get_details(
        settled_cluster, f"ack-recovery/{recovery['Id']}?comment=%3Cb%3E%20%26co", "str"
    ) == str(recovery["Id"])
    (seen,) = get_bare(settled_cluster, "audit-recovery", "[Recovery]")
    assert seen["Acknowledged"]
    assert (seen["AcknowledgedComment"], seen["AcknowledgedBy"]) == (
        "<b> &co",
        settled_cluster.node.api("health")["Hostname"],
    )
    assert shape_mismatches(seen["AcknowledgedAt"], "time") == []
    assert get_bare(settled_cluster, "audit-recovery?unacknowledged=true", "[Recovery]") == []
    # An acknowledged recovery does not change again. Unknown IDs are accepted too.
    uid, replica1 = recovery["UID"], settled_cluster.topology.replicas[0]
    for form, details in (
        (f"ack-recovery/uid/{uid}", uid), ("ack-recovery/4711", "4711"),
        ("ack-recovery/uid/nobody", "nobody"),
        (f"ack-recovery/cluster/{replica1.key}", str(replica1.key)),
        (f"ack-recovery/cluster/alias/{replica1.key}", str(replica1.key)), ("ack-all-recoveries", "again"),
    ):  # fmt: skip
        assert get_details(settled_cluster, f"{form}?comment=again", "str") == details
    assert get_details(settled_cluster, "ack-recovery/instance/{master}?comment=again", "Key") == key(
        settled_cluster.topology.master
    )
    assert get_bare(settled_cluster, "audit-recovery", "[Recovery]") == [seen]


# Manual recovery


def _check_manual_recovery(settled_cluster: WatchedCluster) -> None:
    """Check that with recoveries disabled, a dead master is only reported until the client recovers it."""
    (replica1, replica2), leaf = settled_cluster.topology.replicas, settled_cluster.topology.below[0]
    assert run_client(settled_cluster, "disable-global-recoveries") == (0, ["disabled"], "")
    wait_until(lambda: get_details(settled_cluster, "check-global-recoveries", "str") == "disabled", 10)
    replica1.kill()
    line = f"{replica1.key} (cluster {replica1.key}): DeadMaster"
    wait_until(
        lambda: line in run_client(settled_cluster, "replication-analysis")[1],
        30,
        lambda: settled_cluster.node.log_text,
    )
    for path in (
        "replication-analysis", f"replication-analysis/{replica1.key}", "replication-analysis/instance/{one}",
    ):  # fmt: skip
        found = {key_of(item["AnalyzedInstanceKey"]): item for item in analyses(settled_cluster, path)}
        entry = found[str(replica1.key)]
        assert list(entry) == field_names("ReplicationAnalysis")
        assert (entry["Analysis"], entry["IsMaster"], entry["LastCheckValid"]) == ("DeadMaster", True, False)
        assert entry["StructureAnalysis"] != [], "an empty list is sent as null"
        assert all(code.endswith("StructureWarning") for code in entry["StructureAnalysis"] or ())
        assert entry["ClusterDetails"]["CountInstances"] == 0
        assert entry["Replicas"] == entry["SlaveHosts"] == [key(replica2)]
    assert len(get_bare(settled_cluster, "audit-recovery", "[Recovery]")) == 1, "nothing was done"

    assert run_client(settled_cluster, "recover", "-i", str(replica1.key), "-d", str(replica2.key)) == (
        0,
        [str(replica2.key)],
        "",
    )
    recovery, first = get_bare(settled_cluster, "audit-recovery", "[Recovery]")
    assert recovery["Id"] > first["Id"]
    assert recovery["SuccessorKey"] == key(replica2)
    (alone,) = get_bare(settled_cluster, "audit-recovery?unacknowledged=true", "[Recovery]")
    assert alone["UID"] == recovery["UID"]
    assert run_client(settled_cluster, "ack-all-recoveries", "-r", "by hand") == (0, ["by hand"], "")
    assert get_bare(settled_cluster, "audit-recovery", "[Recovery]")[0]["AcknowledgedComment"] == "by hand"
    assert get_details(settled_cluster, "enable-global-recoveries", "str") == "enabled"
    settled_cluster.node.wait_settled(replica2, [leaf])


def analyses(watched_cluster: WatchedCluster, path: str) -> list[dict[str, Any]]:
    found = get_details(watched_cluster, path, "[ReplicationAnalysis]")
    assert isinstance(found, list)
    return found


def _check_recover_without_candidates(settled_cluster: WatchedCluster) -> None:
    """Check that with all servers down, recover returns an error with the failed server's key."""
    replica2, leaf = settled_cluster.topology.replicas[1], settled_cluster.topology.below[0]
    leaf.kill()
    replica2.kill()
    wait_until(
        lambda: any(
            item["AnalyzedInstanceKey"] == key(replica2)
            for item in analyses(settled_cluster, "replication-analysis")
        ),
        30,
    )
    assert get_details(settled_cluster, "recover/{two}", "Key", "ERROR") == key(replica2)
    assert get_details(settled_cluster, "recover/{two}/{leaf}", "Key", "ERROR") == key(replica2)
    status, lines, stderr = run_client(settled_cluster, "recover", "-i", str(replica2.key))
    assert (status, lines) == (1, [f'{{ "Hostname": "{replica2.host}", "Port": {replica2.port} }}'])
    assert stderr.startswith("Recovery not attempted")
    get_bare(settled_cluster, "audit-recovery", "[Recovery]")
    get_bare(settled_cluster, "audit-failure-detection", "[Detection]")
    get_bare(settled_cluster, "blocked-recoveries", "[BlockedRecovery]")
    get_bare(settled_cluster, "all-instances", "[Instance]")


def test_the_api_from_a_healthy_cluster_through_two_recoveries_to_a_refusal(
    settled_cluster: WatchedCluster,
) -> None:
    _check_forget_and_discover(settled_cluster)
    _check_register_candidate(settled_cluster)
    _check_client_on_healthy_cluster(settled_cluster)
    _check_rehearsal_and_disabled_recoveries(settled_cluster)
    _check_audit_of_automatic_recovery(settled_cluster)
    _check_explain_and_replay(settled_cluster)
    _check_audit_route_variants(settled_cluster)
    _check_topology_after_failover(settled_cluster)
    _check_repeated_recover_requests(settled_cluster)
    _check_acknowledgements(settled_cluster)
    _check_manual_recovery(settled_cluster)
    _check_recover_without_candidates(settled_cluster)
