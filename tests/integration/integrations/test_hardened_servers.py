"""HAProxy's checks on servers with a password policy, ``connection_control`` or required TLS."""

import asyncio
import json
import re
import time
from contextlib import ExitStack

import pymysql
import pytest

from services.config import Secret, Settings
from services.inspection.proxy_survey import proxy_problems
from services.inspection.survey import survey
from services.integrations.proxies.login_check import why_check_fails
from services.sandbox.topology import TopologySpec
from tests.integration.api.check_command import check, minimal_settings
from tests.integration.rewind.crashes import frozen
from tests.support.changes.healing import self_healing_cluster
from tests.support.mysql.servers import Stage, mariadb_or_skip
from tests.support.nodes.node import orchestray
from tests.support.outside.documented_haproxy import HAProxy
from tests.support.outside.filled_haproxy import LocalHAProxy, agent_settings, create_check_account
from tests.support.waiting import wait_until

_POLICY = "INSTALL COMPONENT 'file://component_validate_password'"
_POLICY_PLUGIN = "INSTALL PLUGIN validate_password SONAME 'validate_password.so'"
_MARIADB_POLICY = "INSTALL SONAME 'simple_password_check'"
_CONTROL = "INSTALL COMPONENT 'file://component_connection_control'"
_CONTROL_PLUGIN = "INSTALL PLUGIN connection_control SONAME 'connection_control.so'"
_TLS = "SET GLOBAL require_secure_transport = ON"
_LOGIN_CHECK = "tcp-check send-binary"


def harden(server, *statements):
    if server.flavour.name == "mysql" and server.variable("super_read_only") == "1":
        statements = ("SET GLOBAL super_read_only = OFF", *statements, "SET GLOBAL super_read_only = ON")
    try:
        server.execute("SET SESSION sql_log_bin = 0", *statements)
    except pymysql.Error as error:
        if error.args[0] in (1126, 3529):
            pytest.skip(f"this server lacks the library: {error}")
        raise


def account_statements(topology, folder):
    """Return the statements with which the plan of ``check`` creates HAProxy's account."""
    _, text = check(folder, minimal_settings(topology, **agent_settings()), "--json")
    (cluster,) = json.loads(text)["Clusters"]
    assert not cluster["PlanLimit"]
    return [line for step in cluster["Plan"] if "'haproxy'" in str(step["Lines"]) for line in step["Lines"]]


def printed(cluster, *flags):
    done = orchestray("template", "haproxy", "--cluster", "shop", "-U", cluster.node.url, *flags)
    assert done.returncode == 0, done.stderr
    return done


def target(cluster, port):
    account = cluster.topology.accounts.application
    login = {"user": account.user, "password": account.password, "ssl_disabled": cluster.is_mariadb}
    with pymysql.connect(host="127.0.0.1", port=port, read_timeout=30, **login) as link:
        cursor = link.cursor()
        cursor.execute("SELECT @@port")
        return cursor.fetchone()[0]


@pytest.mark.long
@pytest.mark.parametrize("rule", [_POLICY, _POLICY_PLUGIN, _MARIADB_POLICY, _TLS])
def test_no_account_is_planned_if_only_a_replica_would_refuse_it(mysqld, tmp_path, rule):
    with ExitStack() as cleanup:
        stage = Stage(mariadb_or_skip("11.8") if rule == _MARIADB_POLICY else mysqld)
        cleanup.callback(stage.clear)
        topology = stage.topology(TopologySpec(replicas=1))
        assert account_statements(topology, tmp_path)
        harden(topology.replicas[0], rule)
        assert account_statements(topology, tmp_path) == []


@pytest.mark.long
@pytest.mark.essential_cases("mariadb")
def test_the_step_ends_even_if_the_account_exists_with_a_password(make_each_topology, tmp_path):
    topology = make_each_topology(replicas=1)
    master, (replica,) = topology.master, topology.replicas
    master.execute("CREATE USER haproxy@127.0.0.1 IDENTIFIED BY 'its-own'")
    statements = account_statements(topology, tmp_path)
    master.execute(statements[0])  # as if the administrator were interrupted
    assert account_statements(topology, tmp_path) == statements
    master.execute(*statements)
    assert account_statements(topology, tmp_path) == []
    wait_until(lambda: "`User`" in str(replica.query("SHOW GRANTS FOR orchestray")), 10)
    login = {"user": "haproxy", "password": "its-own", "read_timeout": 10}
    pymysql.connect(host=master.host, port=master.port, **login).close()


@pytest.mark.long
@pytest.mark.parametrize(
    "rules",
    [(_CONTROL,), (_CONTROL_PLUGIN, _POLICY), (_CONTROL, _TLS)],
    ids=["control", "control-and-policy", "control-and-tls"],
)
def test_the_plan_and_the_template_arrive_at_checks_that_never_fail_a_login(mysqld, tmp_path_factory, rules):
    with self_healing_cluster(mysqld) as cluster:
        (master, *replicas), can_log_in = cluster.servers, len(rules) == 1
        cluster.start_node(InstancePollSeconds=1, **agent_settings()).wait_settled()
        for server in cluster.servers:
            harden(server, *rules)
        done = printed(cluster)
        assert _LOGIN_CHECK not in done.stdout and "haproxy cannot log in" in done.stderr
        assert _LOGIN_CHECK in printed(cluster, "--login-check").stdout

        statements = account_statements(cluster.topology, tmp_path_factory.mktemp("check"))
        assert bool(statements) == can_log_in
        master.execute(*statements)
        cluster.synchronise()
        assert account_statements(cluster.topology, tmp_path_factory.mktemp("check")) == []
        text = printed(cluster).stdout
        assert (_LOGIN_CHECK in text) == can_log_in

        failed = [replica.status("Aborted_connects") for replica in replicas]
        proxy = LocalHAProxy(tmp_path_factory.mktemp("proxy"), text)
        try:
            port = proxy.ports[3309]
            cluster.until(lambda: {target(cluster, port) for _ in range(4)} == {r.port for r in replicas})
            time.sleep(5)
            assert [replica.status("Aborted_connects") for replica in replicas] == failed
            assert target(cluster, proxy.port) == master.port
            with cluster.node_down():
                replicas[0].kill()
                cluster.until(lambda: re.search(rf"readers/\S+_{replicas[0].port} is DOWN", proxy.log_text))
                assert {target(cluster, port) for _ in range(4)} == {replicas[1].port}
        finally:
            proxy.stop()


@pytest.mark.long
def test_the_agent_takes_out_a_hung_replica_whose_port_is_open(server_binary, tmp_path):
    with self_healing_cluster(server_binary) as cluster:
        cluster.start_node(InstancePollSeconds=1, **agent_settings()).wait_settled()
        (_, hung, other), proxy = cluster.servers, LocalHAProxy(tmp_path, printed(cluster).stdout)
        try:
            port, both = proxy.ports[3309], {hung.port, other.port}
            cluster.until(lambda: {target(cluster, port) for _ in range(4)} == both)
            with frozen(hung):
                cluster.until(lambda: re.search(rf"readers/\S+_{hung.port} is DOWN.*hung", proxy.log_text))
                assert {target(cluster, port) for _ in range(4)} == {other.port}
            cluster.until(lambda: {target(cluster, port) for _ in range(4)} == both)
        finally:
            proxy.stop()


@pytest.mark.long
def test_a_delayed_refusal_of_the_login_counts_as_a_refusal(stage):
    server = stage.server()
    delay = "SET GLOBAL component_connection_control.min_connection_delay = 60000"
    harden(server, _CONTROL, delay, "CREATE USER haproxy IDENTIFIED BY 'its-own'")
    *_, refused, delayed = (why_check_fails(server.key, uses_sha2=True) for _ in range(4))
    assert "Access denied" in refused and "connection_control" in delayed


@pytest.mark.long
@pytest.mark.parametrize("control", [_CONTROL, _CONTROL_PLUGIN], ids=["component", "plugin"])
def test_the_plain_checks_leave_no_session_and_those_that_do_are_reported(make_topology, tmp_path, control):
    topology = make_topology(replicas=1)
    server, account = topology.replicas[0], topology.accounts.orchestray
    harden(server, control)
    settings = Settings(MySQLTopologyUser=account.user, MySQLTopologyPassword=Secret(account.password))
    inventory = asyncio.run(survey(settings, [topology.master.key]))
    instances = list(inventory.topology(time.monotonic()).instances.values())
    replaced = {f"db{number}:3306": str(server.key) for number in (1, 2, 3)}
    replaced |= {" agent-check ": " inter 500ms "}

    with ExitStack() as cleanup:
        for listener, bind in (("orders-readers", "bind :3309"), ("orders-binlog", "bind :3310")):
            enabled = {"default-server disabled": "default-server"} if listener == "orders-binlog" else {}
            cleanup.callback(HAProxy(tmp_path, listener, bind, replaced | enabled).stop)
        time.sleep(3)
        assert server.status("Aborted_connects") == "0"
        assert asyncio.run(proxy_problems(instances, settings)) == []

        greeting = {"balance roundrobin": "option tcp-check\n    tcp-check expect rbinary ^......00"}
        cleanup.callback(HAProxy(tmp_path, "orders-readers", "bind :3309", replaced | greeting).stop)
        (problem,) = wait_until(lambda: asyncio.run(proxy_problems(instances, settings)), 20)
        assert f"connection_control on {server.key} " in problem.cause and "127.0.0.1" in problem.cause


@pytest.mark.long
def test_the_last_of_many_clusters_has_its_writer_right_after_a_start(mariadbd, tmp_path):
    with self_healing_cluster(mariadbd) as cluster:
        cluster.start_node(**agent_settings()).wait_settled()
        create_check_account(cluster)
        text = printed(cluster, *["--cluster", "shop"] * 7).stdout
        # HAProxy would spread the first checks over this interval, which outlasts the test.
        proxy = LocalHAProxy(tmp_path, re.sub(r" check (?=fastinter|agent-check)", " check inter 1h ", text))
        try:
            assert cluster.until(lambda: target(cluster, proxy.ports[3376]), 10) == cluster.master().port
        finally:
            proxy.stop()
