"""Three raft nodes with the output of ``orchestray template config`` do their work behind a real HAProxy."""

import json
import shutil
import time
from contextlib import ExitStack

import pymysql
import pytest

from api.access_tokens import cookie_for, new_token
from services.config import Secret
from services.host.ports import free_port
from services.host.tls_files import client_context
from tests.integration.rewind.crashes import assert_same_rows, await_rejoin, await_rewind, crash, shown
from tests.integration.routine.routine_jobs import restart_all, starts_of
from tests.support.changes.healing import self_healing_cluster
from tests.support.folders import short_directory
from tests.support.hosts.certificates import Authority
from tests.support.nodes.node import http_get, orchestray
from tests.support.nodes.raft_nodes import SECRET, RaftNodes
from tests.support.outside.filled_haproxy import create_check_account, filled_haproxy

pytestmark = [pytest.mark.long, pytest.mark.alone]
API_PASSWORD = "the password of the API"


def production_nodes(cluster, folder, authority, cleanups):
    """Configure the nodes as the manual says: only names, paths and networks differ from the template."""
    files = authority.files("127.0.0.1")
    copies = {"node.pem": files.certificate, "node.key": files.key}
    for name, source in (copies | dict.fromkeys(("ca.pem", "mysql-ca.pem"), authority.file)).items():
        shutil.copy(source, folder / name)
    secrets = {"PASSWORD": cluster.topology.accounts.orchestray.password, "API_PASSWORD": API_PASSWORD}
    lines = (f"ORCHESTRAY_{name}='{value}'\n" for name, value in (secrets | {"RAFT_SECRET": SECRET}).items())
    (folder / "secrets.env").write_text("".join(lines))
    template = json.loads(orchestray("template", "config").stdout.replace("/etc/orchestray", str(folder)))
    local = ("SQLite3DataFile", "ListenAddress", "RaftDataDir", "RaftNodes", "RaftBind", "RaftAdvertise")
    keys = {name: value for name, value in template.items() if name not in local}
    keys |= {
        name: cluster.settings()[name]
        for name in ("DiscoverySeeds", "ReplicationCredentialsQuery", "RebuildProcesses")
    }
    keys |= dict.fromkeys(("MySQLTopologyAllowedNetworks", "HAProxyAgentAllowedNetworks"), ("127.0.0.1",))
    nodes = RaftNodes(folder, cluster.topology, cleanups, ClusterNameToAlias={".": "shop"}, **keys)
    for node in nodes.nodes:
        node.url, node.http_password = f"https://127.0.0.1:{node.port}", API_PASSWORD
        node.tls = client_context(str(authority.file))
        node.configure(HTTPAdvertise=node.url, HAProxyAgentAddress=f"127.0.0.1:{free_port()}")
    return nodes


@pytest.mark.timeout(900)
def test_a_failover_a_rewind_and_a_rolling_restart(server_binary, monkeypatch):
    with ExitStack() as cleanups:
        cleanups.callback(shutil.rmtree, folder := short_directory(), ignore_errors=True)
        authority = Authority(folder / "ca")
        files = authority.files("127.0.0.1")
        server_files = {
            name: shutil.copy(file, folder / name)
            for name, file in (("ssl-cert", files.certificate), ("ssl-key", files.key))
        }
        options = {"sync-binlog": "1", **{name: str(file) for name, file in server_files.items()}}
        cluster = cleanups.enter_context(self_healing_cluster(server_binary, options=options))
        create_check_account(cluster)
        nodes = production_nodes(cluster, folder, authority, cleanups)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
        monkeypatch.setenv("ORCHESTRATOR_AUTH_USER", "dba")
        monkeypatch.setenv("ORCHESTRATOR_AUTH_PASSWORD", API_PASSWORD)
        nodes.start()
        cluster.node = nodes.leader()
        old = cluster.wait_settled()
        report = orchestray("check", "--strict", "--config", str(cluster.node.config))
        assert "security: no weak settings" in report.stdout, report.stdout
        proxy = cleanups.enter_context(filled_haproxy(" ".join(node.url for node in nodes.nodes), folder))
        account = cluster.topology.accounts.application

        def routed_master():
            login = {"user": account.user, "password": account.password, "read_timeout": 10}
            with pymysql.connect(host="127.0.0.1", port=proxy.port, autocommit=True, **login) as link:
                link.query("INSERT INTO app.written VALUES (1e9 + RAND() * 1e15, @@port)")
                (cursor := link.cursor()).execute("SELECT @@port")
                return int(cursor.fetchone()[0])

        cluster.until(lambda: routed_master() == old.port)
        cluster.write()
        new = crash(cluster, old)
        cluster.until(lambda: routed_master() == new.port)
        assert await_rewind(cluster)["State"] == "done", cluster.diagnostics()
        await_rejoin(cluster, old, new)

        cluster.supervise()
        before, leader = starts_of(cluster.servers), cluster.node
        cluster.node = nodes.others(leader)[0]  # a follower forwards the job's requests
        restart_all(cluster)
        cluster.node = leader
        assert set(starts_of(cluster.servers)).isdisjoint(before)
        master = cluster.wait_settled()
        cluster.until(lambda: routed_master() == master.port and shown(cluster, master).startswith("OK"))
        cluster.assert_no_data_loss()
        assert_same_rows(cluster)


def test_a_revocation_holds_on_every_raft_node_and_after_a_restart(mariadbd):
    def header_of(owner):
        public = new_token(Secret(SECRET), owner, time.time())
        return {"Cookie": f"access-token={cookie_for(Secret(SECRET), public)}"}

    def may_change(node, header):
        return http_get(f"{node.url}/api/reload-configuration", headers=header)[0] == 200

    with RaftNodes.started(mariadbd, replicas=1, AuthenticationMethod="token") as nodes:
        ann, bob, (follower, _) = header_of("ann"), header_of("bob"), nodes.others(nodes.leader())
        assert all(may_change(node, ann) for node in nodes.nodes)
        done = orchestray(
            "-c", "revoke-access-tokens", "-o", "ann", "-U", follower.url, "-e", f"Cookie: {bob['Cookie']}"
        )
        assert done.returncode == 0, done.stderr
        follower.stop()
        follower.start()
        for node in nodes.nodes:
            assert not may_change(node, ann) and may_change(node, bob) and may_change(node, header_of("ann"))
            node.wait_for_log("the token of ann was revoked")
