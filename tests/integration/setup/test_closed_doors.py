"""``orchestray setup`` opens nothing to strangers, and closes an existing installation only on request."""

import json
import stat

import pytest

from services.host.ports import free_port
from services.host.tls_files import client_context
from services.planning.credentials import CREDENTIALS_QUERY
from tests.integration.api.bare_clusters import ordinary_cluster
from tests.integration.setup.person import Person
from tests.support.nodes.node import orchestray, settings_of
from tests.support.waiting import wait_until

LOOPBACK = ["127.0.0.0/8", "::1/128"]


@pytest.fixture
def person(server_binary, tmp_path):
    with ordinary_cluster(server_binary, 1) as cluster:
        yield Person(cluster.topology, tmp_path)


def check_hosts(server):
    return {row["Host"] for row in server.query("SELECT Host FROM mysql.user WHERE User = 'haproxy'")}


def has_table(server):
    return bool(server.query("SHOW TABLES IN meta LIKE 'replication'"))


@pytest.mark.long
@pytest.mark.essential_cases("mariadb")
def test_proxies_get_their_own_accounts_and_an_api_with_tls_that_the_client_finds(person, make_node):
    done = person.complete("--proxy", "192.0.2.7", "--proxy", "198.51.100.0/24")

    settings, master = person.settings(), person.topology.master
    assert (settings["ListenAddress"], settings["AuthenticationMethod"]) == (":3000", "basic")
    assert settings["HAProxyAgentAllowedNetworks"] == ["192.0.2.7/32", "198.51.100.0/24", *LOOPBACK]
    assert check_hosts(master) == {"192.0.2.7", "198.51.100.0/255.255.255.0"}
    assert stat.S_IMODE(person.config.with_name("ca.key").stat().st_mode) == 0o600
    assert "Still open" not in done.stdout

    own = {"BackendDB", "SQLite3DataFile", "ListenAddress"}
    keys = {name: value for name, value in settings.items() if name not in own}
    node = make_node(keys | {"HAProxyAgentAddress": f"127.0.0.1:{free_port()}"}).start()
    node.url, node.tls = f"https://localhost:{node.port}", client_context(settings["SSLCAFile"])
    node.http_password = "wrong"
    assert node.get("clusters")[0] == 401
    found = "--config", str(node.config)
    wait_until(lambda: "main" in orchestray("show", *found).stdout, 30, lambda: node.log_text)
    printed = orchestray("template", "haproxy", "--cluster", "main", "--login-check", *found)
    assert "check-ssl" in printed.stdout, printed.stderr


@pytest.mark.long
def test_under_raft_the_agent_answers_only_its_own_host_without_a_proxy(person):
    raft = {"RaftEnabled": True, "RaftBind": "127.0.0.1", "RaftNodes": ["127.0.0.1"], "RaftSecret": "x" * 32}
    person.write_configuration(**raft, RaftDataDir=str(person.folder / "raft"))
    assert "name each proxy's host with --proxy" in person.complete().stdout
    assert person.settings()["HAProxyAgentAllowedNetworks"] == LOOPBACK
    assert not check_hosts(person.topology.master)


@pytest.mark.long
def test_an_installation_with_a_password_table_and_an_open_account_is_closed_on_request(person):
    master, password = person.topology.master, person.topology.accounts.replication.password
    master.execute(
        "CREATE DATABASE IF NOT EXISTS meta",
        "CREATE TABLE meta.replication (user VARCHAR(80) PRIMARY KEY, password VARCHAR(80))",
        f"INSERT INTO meta.replication VALUES ('repl', '{password}')",
        "CREATE USER haproxy@'%'",
    )
    person.write_configuration(
        ListenAddress=f":{free_port()}",
        UseSSL=False,
        HAProxyAgentAddress=":3307",
        HAProxyAgentAllowedNetworks=["192.0.2.7/32"],
        ClusterSettings={"alias=main": {"ReplicationCredentialsQuery": CREDENTIALS_QUERY}},
    )
    index = person.answers.index("--replication-password-file")
    del person.answers[index : index + 2]

    offered = person.complete().stdout.partition("Still open")[2]

    flags = "--drop-password-table", "--drop-open-account", "--tls"
    assert all(flag in offered for flag in flags) and offered.count("every proxy") == 2
    assert person.replication_password() == password and password not in json.dumps(person.settings())
    assert has_table(master) and check_hosts(master) == {"%", "192.0.2.7"} and not person.settings()["UseSSL"]

    done = person.run(*person.answers, *flags)

    assert done.returncode == 3 and "every proxy" in done.stdout and "Still open" not in done.stdout
    assert not has_table(master) and check_hosts(master) == {"192.0.2.7"} and person.settings()["UseSSL"]
    assert person.config.with_name("node.pem").exists()
    assert "Nothing had to be changed" in person.run(*person.answers, *flags).stdout


@pytest.mark.long
def test_the_plan_says_that_limiting_an_open_agent_cuts_off_other_proxies(person):
    person.write_configuration(ListenAddress=f":{free_port()}", HAProxyAgentAddress=":3307")
    plan = person.run(*person.answers, "--dry-run", "--proxy", "192.0.2.7").stdout
    assert "a proxy that --proxy does not name" in " ".join(plan.split())


@pytest.mark.long
def test_the_table_is_not_dropped_under_a_node_that_reads_it(person, make_node):
    settings = settings_of(person.topology.accounts.orchestray, ReplicationCredentialsQuery=CREDENTIALS_QUERY)
    person.config = make_node(settings).start().config
    refused = person.run(*person.answers, "--drop-password-table")
    assert refused.returncode == 1 and "reload every node" in refused.stderr
    assert "Nothing was changed" in refused.stderr


@pytest.mark.long
def test_a_proxy_on_the_nodes_host_gets_an_account_without_opening_the_node(person):
    person.topology.master.execute("CREATE USER haproxy@'%'")
    person.complete()

    done = person.run(*person.answers, "--proxy", "127.0.0.5", "--drop-open-account")

    assert done.returncode == 3 and "template haproxy --cluster main" in done.stdout
    assert check_hosts(person.topology.master) == {"127.0.0.5"}
    settings = person.settings()
    assert (settings["ListenAddress"], settings["HAProxyAgentAddress"]) == (
        "127.0.0.1:3000",
        "127.0.0.1:3307",
    )
    assert person.run(*person.answers, "--proxy", "192.0.2.7").returncode == 1
