"""The API of a live node before a failure, and during and after two recoveries."""

from __future__ import annotations

import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest

from services.sandbox.binaries import Mysqld
from services.sandbox.server import MySQLServer
from services.sandbox.topology import TopologySpec
from tests.support.mysql.servers import wait_until
from tests.support.nodes.live_routes import (
    bare,
    by_key,
    client,
    enveloped,
    key,
)  # fmt: skip
from tests.support.nodes.node import Watched, key_of, keys_of, watching
from tests.support.outside.orchestrator_shapes import misfits, names_of


@pytest.fixture(scope="module")
def live(mysqld: Mysqld) -> Iterator[Watched]:
    """Start a master with two replicas, the second of which has a replica of its own."""
    spec = TopologySpec(replicas=2, below_last=1, semi_sync="lossless")
    # Do not let a busy machine get an actor replaced for being slow. That is not tested here.
    settings = {"RecoverIntermediateMasterClusterFilters": ["shop"], "RestartLeaderAfterSeconds": 30}
    with watching(mysqld, spec, **settings) as watched:
        watched.node.wait_settled(watched.topology.master, watched.topology.replicas)
        yield watched


# Changes to a healthy topology, and the client's output for it


def _check_forget_and_discover(live: Watched) -> None:
    """Forget a leaf, which is rediscovered through its source, and then the cluster, which is not."""
    leaf, replica2 = live.topology.below[0], live.topology.replicas[1]
    assert enveloped(live, "forget/{leaf}", "Key") == key(leaf)
    others = [server for server in live.topology.servers if server is not leaf]
    live.node.wait_instances(others)
    live.node.wait_instances(live.topology.servers, 90)  # its source still lists it
    assert client(live, "forget", "-i", str(leaf.key)) == (0, [], "")
    live.node.wait_instances(others)
    assert client(live, "discover", "-i", str(leaf.key)) == (0, [str(leaf.key)], "")
    live.node.wait_instances(live.topology.servers)
    assert enveloped(live, "forget-cluster/{cluster}", "null") is None
    assert enveloped(live, f"discover/{replica2.host}/{replica2.port}", "Instance")["Key"] == key(replica2)
    live.node.wait_settled(live.topology.master, live.topology.replicas)
    live.node.wait_instances(live.topology.servers)


def _check_register_candidate(live: Watched) -> None:
    replica1 = live.topology.replicas[0]
    for rule in ("must_not", "prefer_not", "neutral"):
        assert enveloped(live, "register-candidate/{one}/" + rule, "Key") == key(replica1)
        wait_until(lambda rule=rule: live.node.instances()[str(replica1.key)]["PromotionRule"] == rule, 10)
    assert client(live, "register-candidate", "-i", str(replica1.key), "-R", "prefer") == (
        0,
        [str(replica1.key)],
        "",
    )
    wait_until(lambda: live.node.instances()[str(replica1.key)]["IsCandidate"], 10)
    assert live.node.instances()[str(replica1.key)]["PromotionRule"] == "prefer"


def _check_client_on_healthy_cluster(live: Watched) -> None:
    master, (replica1, replica2), leaf = live.topology.master, live.topology.replicas, live.topology.below[0]
    expected = {
        ("clusters",): [str(master.key)],
        ("all-instances",): by_key(live.topology.servers),
        ("which-cluster-master", "-i", str(leaf.key)): [str(master.key)],
        ("which-cluster-master", "-a", str(master.key)): [str(master.key)],
        ("which-master", "-i", str(leaf.key)): [str(replica2.key)],
        ("which-master", "-i", str(master.key)): [":0"],
        ("which-replicas", "-i", str(master.key)): by_key((replica1, replica2)),
        ("which-slaves", "-i", str(leaf.key)): [],
        ("replication-analysis",): [],
        ("ack-all-recoveries", "-r", "nothing to do"): ["nothing to do"],
        ("api", "-P", "clusters"): [f'[ "{master.key}" ]'],
    }
    for arguments, lines in expected.items():
        assert (arguments, *client(live, *arguments)) == (arguments, 0, lines, "")
    for path in (
        "replication-analysis", "replication-analysis/{cluster}", "replication-analysis/instance/{master}",
        "replication-analysis/nobody",
    ):  # fmt: skip
        assert enveloped(live, path, "[ReplicationAnalysis]") == []
    assert enveloped(live, "check-global-recoveries", "str") == "enabled"


def _check_rehearsal_and_disabled_recoveries(live: Watched) -> None:
    """Check that the rehearsal predicts the failover of the next step."""
    replica1 = str(live.topology.replicas[0].key)
    name = str(live.topology.master.key)
    status, lines, _ = client(live, "rehearse", "-a", name)
    assert (status, "Nothing would hold the recovery back." in lines) == (0, True), lines
    assert lines[1].startswith(f"  {replica1} would take over; lost: no acknowledged transactions")
    assert client(live, "disable-recoveries", "-a", name, "-o", "ann", "-r", "disks")[:2] == (0, [name])
    (line,) = client(live, "outlook")[1]
    assert f"no recovery: recoveries of cluster {name} are disabled by ann (disks)" in line
    assert client(live, "enable-recoveries", "-a", name)[:2] == (0, [name])
    assert client(live, "outlook")[1][0].startswith("  ")


# The master dies


def _check_audit_of_automatic_recovery(live: Watched) -> None:
    master, (replica1, replica2), cluster = (
        live.topology.master,
        live.topology.replicas,
        live.topology.master.key,
    )
    master.kill()
    recovery = wait_until(lambda: finished_recovery(live), 60, lambda: live.node.said)
    assert misfits(recovery, "Recovery") == []
    assert recovery["IsSuccessful"]
    assert recovery["SuccessorKey"] == key(replica1)
    assert recovery["LostReplicas"] == []
    assert recovery["AllErrors"] == [""]
    assert recovery["RecoveryEndTimestamp"] > ""
    assert recovery["Acknowledged"] is False
    assert set(map(key_of, recovery["ParticipatingInstanceKeys"])) <= set(by_key(live.topology.servers))
    entry = recovery["AnalysisEntry"]
    assert list(entry) == names_of("ReplicationAnalysis")
    assert (entry["AnalyzedInstanceKey"], entry["Analysis"]) == (key(master), "DeadMaster")
    assert entry["ClusterDetails"]["ClusterName"] == str(cluster)
    assert entry["CountReplicas"] == 2
    assert sorted(map(key_of, entry["Replicas"])) == by_key((replica1, replica2))

    # The recovery has priority on the store, so its detection is recorded afterwards.
    detection = wait_until(lambda: detection_of(live, recovery["Id"]), 10)
    recovery = bare(live, "audit-recovery", "[Recovery]")[0]
    assert detection["Id"] == recovery["LastDetectionId"]
    assert detection["IsActive"] is False, "its active period ended with the recovery"
    assert detection["AnalysisEntry"]["Analysis"] == "DeadMaster"
    assert detection["AnalysisEntry"]["StartActivePeriod"] == detection["RecoveryStartTimestamp"]
    live.node.wait_settled(replica1, [replica2])


def _check_explain_and_replay(live: Watched) -> None:
    uid, replica1 = live.node.api("audit-recovery")[0]["UID"], str(live.topology.replicas[0].key)
    status, lines, _ = client(live, "explain", "--uid", uid)
    assert (status, f"Decision: promote {replica1}" in lines) == (0, True), lines
    assert any("unreachable" in line for line in lines), "the old master was rechecked"
    assert client(live, "replay", "--uid", uid)[1][-1] == "Replay: same decision, same steps."


def detection_of(watched: Watched, recovery: int) -> dict[str, Any] | None:
    """Return the failure detection that the audit links to this recovery."""
    found = bare(watched, "audit-failure-detection", "[Detection]")
    return next((item for item in found if item["RelatedRecoveryId"] == recovery), None)


def finished_recovery(watched: Watched) -> dict[str, Any] | None:
    """Return the newest recovery if it has finished."""
    found = watched.node.api("audit-recovery")
    return found[0] if found and found[0]["RecoveryEndTimestamp"] else None


def _check_audit_route_variants(live: Watched) -> None:
    # Once its block period is over, the recovery's record no longer changes.
    wait_until(lambda: not bare(live, "audit-recovery", "[Recovery]")[0]["IsActive"], 20)
    (recovery,) = bare(live, "audit-recovery", "[Recovery]")
    old, uid = live.topology.master.key, recovery["UID"]
    quoted = urllib.parse.quote(uid)
    for form in (
        "/0", f"/id/{recovery['Id']}", f"/uid/{uid}", f"/uid/{quoted}", f"/cluster/{old}",
        f"/cluster/{old}/0", f"/alias/{old}", f"/alias/{old}/0", "?unacknowledged=true",
    ):  # fmt: skip
        assert bare(live, f"audit-recovery{form}", "[Recovery]") == [recovery], form
    for form in ("/1", f"/id/{recovery['Id'] + 1}", f"/cluster/{old}/1", f"/alias/{old}/1"):
        assert bare(live, f"audit-recovery{form}", "[Recovery]") == [], form
    detections = bare(live, "audit-failure-detection", "[Detection]")
    assert [item["Id"] for item in detections] == sorted((item["Id"] for item in detections), reverse=True)
    ours = [
        item for item in detections if item["AnalysisEntry"]["ClusterDetails"]["ClusterAlias"] == str(old)
    ]
    assert ours
    for form, wanted in (("/0", detections), (f"/alias/{old}", ours), (f"/alias/{old}/0", ours)):
        assert bare(live, f"audit-failure-detection{form}", "[Detection]") == wanted, form
    newest = detections[0]
    assert bare(live, f"audit-failure-detection/id/{newest['Id']}", "[Detection]") == [newest]

    steps = bare(live, f"audit-recovery-steps/{uid}", "[RecoveryStep]")
    assert len(steps) > 3
    assert [step["Id"] for step in steps] == sorted(step["Id"] for step in steps), "oldest first"
    assert {step["RecoveryUID"] for step in steps} == {uid}
    assert bare(live, f"audit-recovery-steps/{quoted}/", "[RecoveryStep]") == steps
    for form in (f"cluster-recovery/{old}", f"instance-recovery/{host_and_port(live.topology.replicas[0])}"):
        assert [item["Id"] for item in bare(live, f"recently-active-{form}", "[Recovery]")] == [
            recovery["Id"]
        ]


def host_and_port(server: MySQLServer) -> str:
    return f"{server.host}/{server.port}"


def _check_topology_after_failover(live: Watched) -> None:
    """Check that the cluster is named after its new master, and that the old one is reported as dead."""
    master, (replica1, replica2), leaf = live.topology.master, live.topology.replicas, live.topology.below[0]
    assert str(replica1.key) in bare(live, "clusters", "[str]")
    assert client(live, "which-cluster-master", "-i", str(leaf.key)) == (0, [str(replica1.key)], "")
    assert key_of(bare(live, f"master/{replica1.key}", "Instance")["Key"]) == str(replica1.key)
    members = bare(live, f"cluster/{replica1.key}", "[Instance]")
    assert keys_of(members) == by_key((replica1, replica2, leaf))
    dead = bare(live, "instance/{master}", "Instance")
    assert not dead["IsLastCheckValid"]
    assert "last_check_invalid" in dead["Problems"]
    # A server lost in recovery is downtimed, and downtimed servers are not listed as problems.
    assert bare(live, "problems", "[Instance]") == []
    assert bare(live, "downtimed", "[Instance]")[0]["Key"] == key(master)
    assert (dead["IsDowntimed"], dead["DowntimeReason"]) == (True, "lost-in-recovery")
    assert dead["DowntimeOwner"] == live.node.api("health")["Hostname"]
    assert misfits(dead["DowntimeEndTimestamp"], "computed") == []
    assert dead["ElapsedDowntime"] > 0
    tree = enveloped(live, f"topology/{replica1.key}", "str").splitlines()
    assert [line.split(" [")[0].rstrip() for line in tree] == [
        str(replica1.key), f"+ {replica2.key}", f"  + {leaf.key}",
    ]  # fmt: skip


def _check_repeated_recover_requests(live: Watched) -> None:
    """Check that a repeated request succeeds (the old client sends each twice) and a different one fails."""
    replica1, replica2 = live.topology.replicas
    assert enveloped(live, "recover/{master}", "Key") == key(replica1)
    assert enveloped(live, "recover/{master}/{one}", "Key") == key(replica1)
    assert enveloped(live, "recover-lite/{master}?skipProcesses=true", "Key") == key(replica1)
    assert enveloped(live, "recover/{master}/{two}", "Key", "ERROR") == key(live.topology.master)
    assert enveloped(live, "recover/{two}", "Key", "ERROR") == key(replica2)
    assert client(live, "recover", "-i", str(live.topology.master.key)) == (0, [str(replica1.key)], "")
    assert len(bare(live, "audit-recovery", "[Recovery]")) == 1


def _check_acknowledgements(live: Watched) -> None:
    (recovery,) = bare(live, "audit-recovery", "[Recovery]")
    assert enveloped(live, f"ack-recovery/{recovery['Id']}?comment=%3Cb%3E%20%26co", "str") == str(
        recovery["Id"]
    )
    (seen,) = bare(live, "audit-recovery", "[Recovery]")
    assert seen["Acknowledged"]
    assert (seen["AcknowledgedComment"], seen["AcknowledgedBy"]) == (
        "<b> &co",
        live.node.api("health")["Hostname"],
    )
    assert misfits(seen["AcknowledgedAt"], "time") == []
    assert bare(live, "audit-recovery?unacknowledged=true", "[Recovery]") == []
    # An acknowledged recovery does not change again. Unknown IDs are accepted too.
    uid, replica1 = recovery["UID"], live.topology.replicas[0]
    for form, details in (
        (f"ack-recovery/uid/{uid}", uid), ("ack-recovery/4711", "4711"),
        ("ack-recovery/uid/nobody", "nobody"),
        (f"ack-recovery/cluster/{replica1.key}", str(replica1.key)),
        (f"ack-recovery/cluster/alias/{replica1.key}", str(replica1.key)), ("ack-all-recoveries", "again"),
    ):  # fmt: skip
        assert enveloped(live, f"{form}?comment=again", "str") == details
    assert enveloped(live, "ack-recovery/instance/{master}?comment=again", "Key") == key(live.topology.master)
    assert bare(live, "audit-recovery", "[Recovery]") == [seen]


# Manual recovery


def _check_manual_recovery(live: Watched) -> None:
    """Check that with recoveries disabled, a dead master is only reported until the client recovers it."""
    (replica1, replica2), leaf = live.topology.replicas, live.topology.below[0]
    assert client(live, "disable-global-recoveries") == (0, ["disabled"], "")
    wait_until(lambda: enveloped(live, "check-global-recoveries", "str") == "disabled", 10)
    replica1.kill()
    line = f"{replica1.key} (cluster {replica1.key}): DeadMaster"
    wait_until(lambda: line in client(live, "replication-analysis")[1], 30, lambda: live.node.said)
    for path in (
        "replication-analysis", f"replication-analysis/{replica1.key}", "replication-analysis/instance/{one}",
    ):  # fmt: skip
        found = {key_of(item["AnalyzedInstanceKey"]): item for item in analyses(live, path)}
        entry = found[str(replica1.key)]
        assert list(entry) == names_of("ReplicationAnalysis")
        assert (entry["Analysis"], entry["IsMaster"], entry["LastCheckValid"]) == ("DeadMaster", True, False)
        assert entry["StructureAnalysis"] is None or entry["StructureAnalysis"]
        assert entry["ClusterDetails"]["CountInstances"] == 0
        assert entry["Replicas"] == entry["SlaveHosts"] == [key(replica2)]
    assert len(bare(live, "audit-recovery", "[Recovery]")) == 1, "nothing was done"

    assert client(live, "recover", "-i", str(replica1.key), "-d", str(replica2.key)) == (
        0,
        [str(replica2.key)],
        "",
    )
    recovery, first = bare(live, "audit-recovery", "[Recovery]")
    assert recovery["Id"] > first["Id"]
    assert recovery["SuccessorKey"] == key(replica2)
    (alone,) = bare(live, "audit-recovery?unacknowledged=true", "[Recovery]")
    assert alone["UID"] == recovery["UID"]
    assert client(live, "ack-all-recoveries", "-r", "by hand") == (0, ["by hand"], "")
    assert bare(live, "audit-recovery", "[Recovery]")[0]["AcknowledgedComment"] == "by hand"
    assert enveloped(live, "enable-global-recoveries", "str") == "enabled"
    live.node.wait_settled(replica2, [leaf])


def analyses(watched: Watched, path: str) -> list[dict[str, Any]]:
    found = enveloped(watched, path, "[ReplicationAnalysis]")
    assert isinstance(found, list)
    return found


def _check_recover_without_candidates(live: Watched) -> None:
    """Check that with all servers down, recover returns an error with the failed server's key."""
    replica2, leaf = live.topology.replicas[1], live.topology.below[0]
    leaf.kill()
    replica2.kill()
    wait_until(
        lambda: any(
            item["AnalyzedInstanceKey"] == key(replica2) for item in analyses(live, "replication-analysis")
        ),
        30,
    )
    assert enveloped(live, "recover/{two}", "Key", "ERROR") == key(replica2)
    assert enveloped(live, "recover/{two}/{leaf}", "Key", "ERROR") == key(replica2)
    status, lines, stderr = client(live, "recover", "-i", str(replica2.key))
    assert (status, lines) == (1, [f'{{ "Hostname": "{replica2.host}", "Port": {replica2.port} }}'])
    assert stderr.startswith("Recovery not attempted")
    bare(live, "audit-recovery", "[Recovery]")
    bare(live, "audit-failure-detection", "[Detection]")
    bare(live, "blocked-recoveries", "[BlockedRecovery]")
    bare(live, "all-instances", "[Instance]")


@pytest.mark.timeout(480)
def test_the_api_from_a_healthy_cluster_through_two_recoveries_to_a_refusal(live: Watched) -> None:
    _check_forget_and_discover(live)
    _check_register_candidate(live)
    _check_client_on_healthy_cluster(live)
    _check_rehearsal_and_disabled_recoveries(live)
    _check_audit_of_automatic_recovery(live)
    _check_explain_and_replay(live)
    _check_audit_route_variants(live)
    _check_topology_after_failover(live)
    _check_repeated_recover_requests(live)
    _check_acknowledgements(live)
    _check_manual_recovery(live)
    _check_recover_without_candidates(live)
