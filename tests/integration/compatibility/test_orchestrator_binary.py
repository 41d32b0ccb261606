"""Commands, flags and keys that only the ``orchestrator`` binary has, on a node behind a unix socket."""

from __future__ import annotations

import json
import os
import re
import subprocess
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from io import StringIO
from unittest.mock import patch

import pytest

from api.cli import orchestrator
from api.cli.client.commands.composed import COMPOSED
from services.sandbox.topology import TopologySpec
from tests.support.mysql.servers import wait_until
from tests.support.nodes.node import ORCHESTRAY, orchestray, settings_of

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]


def test_scripts_of_the_binary_work_through_a_unix_socket(stage, make_node) -> None:
    topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
    master, (one, two) = str(topology.master.key), (str(server.key) for server in topology.replicas)
    node = make_node(settings_of(topology.accounts.orchestray, topology.master))
    audit = node.folder / "audit.log"
    node.configure(
        ListenSocket=str(node.folder / "api.sock"),
        AuditLogFile=str(audit),
        Debug=True,
        DetectClusterDomainQuery="SELECT 'orders.example'",
        RecoverMasterClusterFilters=[],
        PostFailoverProcesses=[f"touch {node.folder / 'hooked'}"],
    )
    node.start()
    tried = set()

    def run(command: str, *words: str, status: int = 0) -> list[str]:
        tried.add(command)
        with ExitStack() as stack:
            stack.enter_context(patch.dict(os.environ))
            out = stack.enter_context(redirect_stdout(StringIO()))
            stack.enter_context(redirect_stderr(out))
            ended = orchestrator.run(
                ["-config", str(node.config), "-ignore-raft-setup", "-c", command, *words]
            )
        assert ended == status, out.getvalue()
        return out.getvalue().splitlines()

    everybody = {master, one, two}
    wait_until(lambda: set(run("bulk-instances")) == everybody, 30, lambda: node.said)
    wait_until(lambda: set(run("which-cluster-gh-ost-replicas", "-i", master)) == {one, two}, 30)
    assert orchestray("health", "--config", str(node.config)).returncode == 0
    assert subprocess.run([ORCHESTRAY, "-U", node.url, "-c", "clusters"], check=False).returncode == 1
    assert set(run("find", "-pattern", "^127")) == everybody
    assert run("find", "-pattern", "^db") == []
    assert run("which-master", "-i", f"{one},{two}") == [master, master]
    assert run("clusters-alias", "-noop", "-pattern", "x") == [f"{master}\t{master}"]
    run("disable-global-recoveries", "-noop")
    run("stop-replica", "-i", one, "-noop=1")
    assert run("is-replicating", "-i", one) == [one]
    assert run("check-global-recoveries") == ["OK: Global recoveries disabled: false"]
    assert "start" in run("restart-replica-statements", "-i", one)[0].lower()
    run("tag", "-i", one, "-t", "note=a\x1b[2Jb")
    assert run("tag-value", "-i", one, "-t", "note") == ["a\\x1b[2Jb"]
    assert run("resolve", "-i", one) == [one]
    assert len(run("active-nodes")) == 1
    assert json.loads("".join(run("dump-config")))["MySQLTopologyPassword"] == "***"
    assert run("get-cluster-heuristic-lag", "-i", one) == ["0"]
    assert re.match(r"\[0s,ok,", *run("instance-status", "-i", one))
    assert run("which-cluster-domain", "-i", one) == ["orders.example"]
    assert run("set-heuristic-domain-instance", "-i", one) == [master]
    assert run("which-heuristic-domain-instance", "-i", two) == [master]
    run("register-candidate", "-i", two, "-promotion-rule", "prefer")
    assert run("bulk-promotion-rules") == [f"{two} prefer"]
    wait_until(lambda: run("get-candidate-replica", "-i", master) == [two], 20)
    run("submit-pool-instances", "-pool", "reads", "-i", one)
    assert run("cluster-pool-instances") == [f"{master}\t{master}\treads\t{one}"]
    run("begin-maintenance", "-i", one, "-reason", "disk")
    assert (run("in-maintenance", "-i", one), run("in-maintenance", "-i", two)) == ([one], [])
    run("end-maintenance", "-i", one)
    run("register-hostname-unresolve", "-i", one, "-hostname", "localhost")
    wait_until(lambda: run("show-unresolve-hosts") == ["127.0.0.1 localhost"], 20)
    run("deregister-hostname-unresolve", "-i", one)
    assert all(len(line.split()) == 2 for line in run("show-resolve-hosts"))
    run("reset-hostname-resolve-cache")
    assert "Pseudo-GTID is not supported" in run("rematch", "-i", one, status=1)[0]

    assert run("regroup-replicas", "-i", master) == [two]
    assert run("relocate-below", "-i", one, "-d", master) == [f"{one}<{master}"]
    assert run("regroup-replicas-gtid", "-i", master) == [two]
    assert run("relocate-replicas", "-i", two, "-d", master, "-pattern", "^127") == [one]
    wait_until(lambda: "relocate" in audit.read_text(), 20)

    topology.master.kill()
    wait_until(lambda: "DeadMaster" in "".join(run("replication-analysis")), 30, lambda: node.said)
    assert run("recover-lite", "-i", master) == [two]
    assert not (node.folder / "hooked").exists()
    wait_until(lambda: run("which-lost-in-recovery") == run("which-downtimed-instances") == [master], 20)
    assert run("ack-instance-recoveries", "-i", master, "-reason", "seen") == ["1 recoveries acknowledged"]
    assert run("end-deposal", "-i", master) == [master]
    node.wait_said(r"debug .*step \d+ ")
    assert {command.names[0] for command in COMPOSED} <= tried
