"""Builds the Dockerfile, and runs it with compose.yaml and with the settings of the Kubernetes manifests."""

from __future__ import annotations

import json
import os
import ssl

import pytest
import yaml

from api.cli.setup.authority import Authority
from services.version import RELEASE
from tests.integration.deployment.containers import (
    BASE_IMAGE,
    address_of,
    docker,
    docker_host,
    documented_blocks,
    prepared,
    remove_containers,
    run,
    servers_on,
    status_of,
    writable_replicas,
)
from tests.support.nodes.node import ORCHESTRAY
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]

SECRETS = {"ORCHESTRAY_RAFT_SECRET": "sixteen-characters", "ORCHESTRAY_API_PASSWORD": "for-the-api"}
CONFIGURATION = ("--config", "/etc/orchestray/orchestray.conf.json")


@pytest.fixture(scope="module")
def host():
    with docker_host() as namespace:
        tags = ("--tag", "orchestray", "--tag", f"orchestray:{RELEASE}")
        docker("build", "--build-arg", f"BASE_IMAGE={BASE_IMAGE}", *tags, ROOT, seconds=200)
        yield namespace


@pytest.fixture(autouse=True)
def _no_containers_left(host):
    yield
    remove_containers()


def test_the_image_has_what_hooks_and_operators_expect():
    script = "type ssh curl jq sed /opt/orchestray/apply-missing-binlogs /usr/local/orchestrator/orchestrator"
    docker("run", "--entrypoint", "bash", "orchestray", "-c", script)
    assert docker("run", "orchestray", "--version").stdout.startswith(f"orchestray {RELEASE}+")
    manifests = (ROOT / "deploy/kubernetes/orchestray.yaml").read_text()
    assert docker("run", "orchestray", "template", "kubernetes").stdout == manifests


def test_compose_nodes_accept_servers_from_the_host_and_replace_a_master(host, server_binary):
    compose = (prepared("compose/bin/docker-compose"), "--file", ROOT / "compose.yaml")
    with servers_on(host, server_binary) as servers:
        environment = os.environ | SECRETS | {"ORCHESTRAY_PASSWORD": servers.accounts.orchestray.password}
        environment["PATH"] = f"{os.path.dirname(ORCHESTRAY)}:{environment['PATH']}"  # noqa: PTH120
        *exports, discover = documented_blocks("deploy/containers.md", "Compose")[1].splitlines()

        def client(command):
            return run("sh", "-ec", "\n".join((*exports, command)), env=environment, check=False)

        def logs():
            return run(*compose, "logs", env=environment).stdout

        try:
            run(*compose, "up", "--detach", "--no-build", "--wait", env=environment, seconds=120)
            wait_until(lambda: client("orchestray raft status").returncode == 0, 60, logs)
            done = client(discover.replace("db1.example.com:3306", str(servers.master.key)))
            assert done.returncode == 0, done.stderr
            wait_until(lambda: "lost: no acknowledged" in client("orchestray -c outlook").stdout, 30, logs)
            servers.master.kill()
            (successor,) = wait_until(lambda: writable_replicas(servers), 30, logs)
            wait_until(
                lambda: client("orchestray -c outlook").stdout.startswith(f"! {successor.key}"), 30, logs
            )
            assert len(client("orchestray -c outlook").stdout.splitlines()) == 1
        finally:
            run(*compose, "down", "--volumes", env=environment)


def _manifests(name):
    documents = yaml.safe_load_all((ROOT / "deploy/kubernetes" / name).read_text())
    return {document["kind"]: document for document in documents}


def _docker_options(pod, configuration):
    """Return the options of ``docker run`` that impose the pod's user, restrictions and volumes."""
    (container,), ids = pod["containers"], pod["securityContext"]
    assert container["securityContext"]["readOnlyRootFilesystem"]
    sources = {"configuration": configuration, "tls": configuration / "tls", "data": "data-orchestray-0"}
    options = ["--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--hostname=orchestray-0"]
    options += [
        f"--user={ids['runAsUser']}:{ids['runAsGroup']}",
        "--add-host=orchestray-0.orchestray-nodes:127.0.0.1",
    ]
    for mount in container["volumeMounts"]:
        source = sources.get(mount["name"])
        options += (
            ["--volume", f"{source}:{mount['mountPath']}"] if source else ["--tmpfs", mount["mountPath"]]
        )
    options += [f"--env={entry['name']}=sixteen-characters" for entry in container["env"]]
    return options


def test_a_pod_serves_without_a_majority_and_can_be_recovered_alone(tmp_path):
    manifests = _manifests("orchestray.yaml")
    pod = manifests["StatefulSet"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    settings = json.loads(manifests["ConfigMap"]["data"]["orchestray.conf.json"])
    tmp_path.chmod(0o755)
    (tls := tmp_path / "tls").mkdir(0o755)
    Authority(tls).renew_node(settings["RaftNodes"])
    (tls / "node.key").chmod(0o644)  # in place of fsGroup
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # like the kubelet
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    memory = container["resources"]["limits"]["memory"].replace("Mi", "m")

    def start(members):
        (tmp_path / "orchestray.conf.json").write_text(json.dumps(settings | {"RaftNodes": members}))
        options = _docker_options(pod, tmp_path)
        docker("run", "--detach", "--name=pod", f"--memory={memory}", *options, container["image"])
        wait_until(lambda: probe("startup") == 200, 30, logs)

    def probe(kind):
        request = container[f"{kind}Probe"]["httpGet"]
        return status_of(
            f"{request['scheme'].lower()}://{address_of('pod')}:3000{request['path']}", unverified
        )

    def logs():
        return docker("logs", "pod")

    def stop():
        docker("stop", f"--time={pod['terminationGracePeriodSeconds']}", "pod")
        assert (
            docker("inspect", "-f", "{{.State.ExitCode}} {{.State.OOMKilled}}", "pod").stdout == "0 false\n"
        )
        docker("rm", "pod")

    def maintain(*command):
        options = _docker_options(_manifests("maintenance.yaml")["Pod"]["spec"], tmp_path)
        return docker("run", "--rm", *options, container["image"], *command, *CONFIGURATION).stdout

    start(settings["RaftNodes"][:1])
    wait_until(lambda: probe("readiness") == 200, 30, logs)
    docker("exec", "pod", "orchestray", "health", "--ready")
    docker("exec", "pod", "orchestray", "raft", "status")
    docker("exec", "pod", "orchestray", "backup", "/var/lib/orchestray/backup", *CONFIGURATION)
    stop()
    (tmp_path / "orchestray.conf.json").write_text(json.dumps(settings))
    assert "new raft cluster" in maintain("raft", "recover")
    assert "new raft cluster" in maintain("restore", "/var/lib/orchestray/backup", "--replace")
    start(settings["RaftNodes"])
    wait_until(
        lambda: docker("exec", "pod", "orchestray", "health", "--ready", check=False).returncode == 0,
        30,
        logs,
    )
    stop()

    docker("volume", "rm", "data-orchestray-0")
    start(settings["RaftNodes"])
    wait_until(lambda: probe("readiness") == 503, 30, logs)
    assert probe("liveness") == 200
