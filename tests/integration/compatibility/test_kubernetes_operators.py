"""The calls that Kubernetes operators make to orchestrator, replayed against a node started their way.

The calls, and the texts and fields that they rely on, come from the source code of the Percona, bitpoke and
KubeBlocks operators (2026).
"""

from __future__ import annotations

import base64
import json
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from services.host.ports import free_port
from services.sandbox.binaries import Mysqld
from services.sandbox.processes import spawn
from services.sandbox.server import MySQLServer
from services.sandbox.topology import MySQLTopology, TopologySpec
from tests.support.folders import short_directory
from tests.support.hosts.promises import Promise, check_speed
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import ORCHESTRAY, Node, http_get
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

FILES = ROOT / "tests" / "data" / "orchestrator"
ORCHESTRATOR = str(Path(ORCHESTRAY).with_name("orchestrator"))
_PASSWORD = "of the API"


class OperatedNode(Node):
    """A node that is started as the operators do it: ``orchestrator -config FILE http``."""

    def launch(self) -> Node:
        line = [ORCHESTRATOR, "-config", str(self.config), "http"]
        self._process = spawn(
            line, log=self.output, directory=self.folder, die_with_parent=True, environment=self._environment
        )
        return self

    def get(self, path: str, timeout_seconds: float = 20) -> tuple[int, Any]:
        login = base64.b64encode(f"{self.settings.get('HTTPAuthUser')}:{_PASSWORD}".encode()).decode()
        return http_get(f"{self.url}/api/{path}", timeout_seconds, {"Authorization": f"Basic {login}"})


@contextmanager
def _operator_node(mysqld: Mysqld, operator: str) -> Iterator[tuple[OperatedNode, MySQLTopology]]:
    """Yield a node with the operator's configuration, except for pod-specific addresses, paths and hooks."""
    stage, folder = Stage(mysqld), short_directory()
    topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
    account, raft = topology.accounts.orchestray, f"127.0.0.1:{free_port()}"
    credentials = folder / "orc-topology.cnf"
    credentials.write_text(f"[client]\nuser={account.user}\npassword={account.password}\n")
    written = json.loads((FILES / f"{operator}-operator.conf.json").read_text())
    hooks = {name: [] for name in written if name.endswith("Processes")}
    places = {
        "MySQLTopologyCredentialsConfigFile": str(credentials), "SQLite3DataFile": str(folder / "orc.db"),
        "RaftDataDir": str(folder / "raft"), "RaftNodes": [raft], "RaftBind": raft, "RaftAdvertise": raft,
        "HTTPAdvertise": None, "ListenAddress": None, "MySQLHostnameResolveMethod": "none",
        "DetectClusterAliasQuery": "SELECT 'c1'", "InstancePollSeconds": 1,
    }  # fmt: skip
    if written.get("HTTPAuthPassword"):
        places["HTTPAuthPassword"] = _PASSWORD
    settings = {name: value for name, value in {**written, **hooks, **places}.items() if value is not None}
    node = OperatedNode(folder, settings)
    try:
        yield node, topology
    finally:
        node.destroy()
        stage.clear()


def _url_path(server: MySQLServer) -> str:
    return f"{server.host}/{server.port}"


@pytest.mark.long
def test_the_calls_of_the_percona_operator_work(mysqld: Mysqld) -> None:
    with _operator_node(mysqld, "percona") as (node, topology):
        master, replicas = topology.master, topology.replicas
        promise = Promise(20)  # after that, its liveness probe kills the pod
        node.launch()
        promise.wait_for(lambda: node.try_api("lb-check"))
        wait_until(lambda: node.try_api("leader-check"), 20, lambda: node.log_text)

        status, reply = node.get("master/c1")
        assert (status, "Unable to determine cluster name" in reply["Message"]) == (500, True)
        node.api(f"discover/{_url_path(master)}")
        node.wait_settled(master, replicas)
        wait_until(lambda: node.try_api("master/c1"), 20, lambda: node.log_text)
        found = node.api("cluster/c1")
        assert len(found) == 3
        assert {"Key", "MasterKey", "ReadOnly", "Problems", "Replicas", "InstanceAlias"} <= set(found[0])

        node.api(f"begin-downtime/{_url_path(replicas[0])}/operator/upgrade/30s")
        node.api(f"end-downtime/{_url_path(replicas[0])}")
        node.api(f"register-candidate/{_url_path(replicas[0])}/prefer")
        node.api(f"stop-replica/{_url_path(replicas[1])}")
        node.api(f"start-replica/{_url_path(replicas[1])}")
        node.api(f"set-writeable/{_url_path(master)}")

        node.api(f"graceful-master-takeover-auto/c1/{_url_path(replicas[0])}", 60)
        new = replicas[0]
        assert (new.variable("read_only"), master.variable("super_read_only")) == ("0", "1")
        node.wait_settled(new, [master, replicas[1]])
        assert node.api("master/c1")["Key"]["Port"] == new.port

        new.kill()
        recoveries = wait_until(
            lambda: [
                entry
                for entry in node.try_api("audit-recovery/alias/c1?unacknowledged=true") or []
                if entry["IsSuccessful"] and entry["RecoveryEndTimestamp"]
            ],
            30,
            lambda: node.log_text,
        )
        uid = recoveries[0]["UID"]
        assert re.match(r"\d{19}:", uid), "the operator parses nanoseconds from the UID"
        assert datetime.fromisoformat(recoveries[0]["RecoveryStartTimestamp"].replace("Z", "+00:00"))
        node.api(f"ack-recovery/uid/{uid}?comment={quote('done by the operator')}")
        assert uid not in [entry["UID"] for entry in node.api("audit-recovery/alias/c1?unacknowledged=true")]
        assert node.get(f"raft-add-peer/{node.api('raft-leader')}")[0] == 200
        assert (node.api("raft-state"), node.api("raft-health")) == ("Leader", "healthy")


@pytest.mark.long
def test_the_calls_of_the_bitpoke_and_kubeblocks_operators_work(mysqld: Mysqld) -> None:
    with _operator_node(mysqld, "bitpoke") as (node, topology):
        master, replicas = topology.master, topology.replicas
        node.start()
        status, reply = node.get("master/c1")
        assert status == 500
        assert re.search("Unable to determine cluster name|No masters found", reply["Message"])
        status, reply = node.get("instance/unknown/3306")
        assert status == 500
        assert "Cannot read instance" in reply["Message"]

        node.api(f"discover/{_url_path(master)}")
        node.wait_settled(master, replicas)
        wait_until(lambda: node.try_api("master/c1"), 20, lambda: node.log_text)
        node.api(f"begin-maintenance/{_url_path(replicas[0])}/operator/backup")
        assert [entry["Owner"] for entry in node.api("maintenance")] == ["operator"]
        node.api(f"end-maintenance/{_url_path(replicas[0])}")
        node.api(f"set-read-only/{_url_path(replicas[0])}")
        node.api(f"set-writeable/{_url_path(master)}")
        assert node.api("audit-recovery/cluster/c1") == []

        def client(*words: str) -> str:
            line = [ORCHESTRATOR, "-config", str(node.config), *words]
            done = subprocess.run(line, capture_output=True, text=True, timeout=60, check=False)
            assert (done.returncode, done.stderr) == (0, "")
            return done.stdout.strip()

        assert client("-c", "which-cluster-master", "-i", "c1") == str(master.key)
        assert len(client("-c", "which-cluster-instances", "-i", "c1").splitlines()) == 3
        began = time.monotonic()
        client("-c", "graceful-master-takeover-auto", "-i", "c1", "-d", str(replicas[0].key))
        check_speed(time.monotonic() - began, 35, lambda: "KubeBlocks' script waits no longer")
        assert (master.variable("read_only"), master.variable("super_read_only")) == ("1", "1")
        assert replicas[0].variable("read_only") == "0"
