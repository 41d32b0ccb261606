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
from tests.support.nodes.node import ORCHESTRAY, orchestray, settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_commands_of_the_orchestrator_binary_work_through_a_unix_socket(stage, make_node) -> None:
    topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
    master, (first, second) = str(topology.master.key), (str(server.key) for server in topology.replicas)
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

    all_keys = {master, first, second}
    wait_until(lambda: set(run("bulk-instances")) == all_keys, 30, lambda: node.log_text)
    wait_until(lambda: set(run("which-cluster-gh-ost-replicas", "-i", master)) == {first, second}, 30)
    assert orchestray("health", "--config", str(node.config)).returncode == 0
    assert subprocess.run([ORCHESTRAY, "-U", node.url, "-c", "clusters"], check=False).returncode == 1
    assert set(run("find", "-pattern", "^127")) == all_keys
    assert run("find", "-pattern", "^db") == []
    assert run("which-master", "-i", f"{first},{second}") == [master, master]
    assert run("clusters-alias", "-noop", "-pattern", "x") == [f"{master}\t{master}"]
    run("disable-global-recoveries", "-noop")
    run("stop-replica", "-i", first, "-noop=1")
    assert run("is-replicating", "-i", first) == [first]
    assert run("check-global-recoveries") == ["OK: Global recoveries disabled: false"]
    assert "start" in run("restart-replica-statements", "-i", first)[0].lower()
    run("tag", "-i", first, "-t", "note=a\x1b[2Jb")
    assert run("tag-value", "-i", first, "-t", "note") == ["a\\x1b[2Jb"]
    assert run("resolve", "-i", first) == [first]
    assert len(run("active-nodes")) == 1
    assert json.loads("".join(run("dump-config")))["MySQLTopologyPassword"] == "***"
    assert run("get-cluster-heuristic-lag", "-i", first) == ["0"]
    assert re.match(r"\[0s,ok,", *run("instance-status", "-i", first))
    assert run("which-cluster-domain", "-i", first) == ["orders.example"]
    assert run("set-heuristic-domain-instance", "-i", first) == [master]
    assert run("which-heuristic-domain-instance", "-i", second) == [master]
    run("register-candidate", "-i", second, "-promotion-rule", "prefer")
    assert run("bulk-promotion-rules") == [f"{second} prefer"]
    wait_until(lambda: run("get-candidate-replica", "-i", master) == [second], 20)
    run("submit-pool-instances", "-pool", "reads", "-i", first)
    assert run("cluster-pool-instances") == [f"{master}\t{master}\treads\t{first}"]
    run("begin-maintenance", "-i", first, "-reason", "disk")
    assert (run("in-maintenance", "-i", first), run("in-maintenance", "-i", second)) == ([first], [])
    run("end-maintenance", "-i", first)
    run("register-hostname-unresolve", "-i", first, "-hostname", "localhost")
    wait_until(lambda: run("show-unresolve-hosts") == ["127.0.0.1 localhost"], 20)
    run("deregister-hostname-unresolve", "-i", first)
    assert all(len(line.split()) == 2 for line in run("show-resolve-hosts"))
    run("reset-hostname-resolve-cache")
    assert "Pseudo-GTID is not supported" in run("rematch", "-i", first, status=1)[0]

    assert run("regroup-replicas", "-i", master) == [second]
    assert run("relocate-below", "-i", first, "-d", master) == [f"{first}<{master}"]
    assert run("regroup-replicas-gtid", "-i", master) == [second]
    assert run("relocate-replicas", "-i", second, "-d", master, "-pattern", "^127") == [first]
    wait_until(lambda: "relocate" in audit.read_text(), 20)

    # The moved replica's previous dump thread lingers briefly, and looks like an unlisted replica.
    dumps = "SELECT 1 FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"
    wait_until(lambda: len(topology.master.query(dumps)) == 2, 20)
    run("discover", "-i", master)
    topology.master.kill()
    wait_until(lambda: "DeadMaster" in "".join(run("replication-analysis")), 30, lambda: node.log_text)
    assert run("recover-lite", "-i", master) == [second]
    assert not (node.folder / "hooked").exists()
    wait_until(lambda: run("which-lost-in-recovery") == run("which-downtimed-instances") == [master], 20)
    assert run("ack-instance-recoveries", "-i", master, "-reason", "seen") == ["1 recoveries acknowledged"]
    assert run("end-deposal", "-i", master) == [master]
    run("set-cluster-alias", "-i", second, "-alias", "orders")
    wait_until(lambda: f"{second}\torders" in run("clusters-alias"), 20)
    node.wait_for_log(r"debug .*step \d+ ")
    assert {command.names[0] for command in COMPOSED} <= tried
