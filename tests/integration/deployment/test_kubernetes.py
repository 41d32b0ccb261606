"""Applies the manifests to a real kube-apiserver. There is no kubelet, so no pod runs."""

from __future__ import annotations

import secrets
import shutil
import ssl
from contextlib import ExitStack, suppress

import httpx
import pytest
import yaml

from services.host.ports import free_port
from services.sandbox.processes import spawn
from tests.integration.deployment.containers import prepared
from tests.support.hosts.certificates import Authority
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.alone]


@pytest.fixture
def kubernetes(tmp_path):
    program, etcd = prepared("kubernetes/bin/kube-apiserver"), shutil.which("etcd")
    if etcd is None:
        pytest.skip("etcd is missing: run scripts/install-test-packages")
    authority, token, port = Authority(tmp_path), secrets.token_hex(16), free_port()
    certificate, key = (tmp_path / f"127.0.0.1.{kind}" for kind in ("crt", "key"))
    authority.files("127.0.0.1")
    (tmp_path / "tokens").write_text(f"{token},admin,1,system:masters\n")
    store, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    options = {
        etcd: {"listen-client-urls": store, "advertise-client-urls": store, "listen-peer-urls": peers},
        program: {
            "etcd-servers": store,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": port,
            "tls-cert-file": certificate,
            "tls-private-key-file": key,
            "token-auth-file": tmp_path / "tokens",
            "service-account-issuer": "test",
            "service-account-key-file": certificate,
            "service-account-signing-key-file": key,
        },
    }
    log = tmp_path / "log"
    with ExitStack() as cleanups:
        for name, values in options.items():
            words = [str(name), *(f"--{option}={value}" for option, value in values.items())]
            process = spawn(words, log=log, directory=tmp_path, die_with_parent=True)
            cleanups.callback(process.wait, 30)
            cleanups.callback(process.kill)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(authority.file)
        headers = {"Authorization": f"Bearer {token}"}
        client = httpx.Client(
            base_url=f"https://127.0.0.1:{port}", headers=headers, verify=context, timeout=30, trust_env=False
        )
        cleanups.enter_context(client)

        def is_ready():
            with suppress(httpx.TransportError):
                return client.get("/readyz").is_success

        wait_until(is_ready, 60, lambda: log.read_text()[-3000:])
        yield client


def _create(client, manifest):
    group = f"{'apis' if '/' in manifest['apiVersion'] else 'api'}/{manifest['apiVersion']}"
    plural = f"{manifest['kind'].lower()}s".replace("ys", "ies")
    return client.post(f"/{group}/namespaces/db/{plural}?fieldValidation=Strict", json=manifest)


def test_a_namespace_with_the_restricted_level_admits_the_manifests_and_their_pods(kubernetes):
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    kubernetes.post(
        "/api/v1/namespaces", json={"metadata": {"name": "db", "labels": labels}}
    ).raise_for_status()
    files = sorted((ROOT / "deploy/kubernetes").glob("*.yaml"))
    manifests = [manifest for file in files for manifest in yaml.safe_load_all(file.read_text())]
    (spec,) = (entry["spec"]["template"]["spec"] for entry in manifests if entry["kind"] == "StatefulSet")
    # The controllers would create these two.
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
    claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data-orchestray-0"}}
    spec = spec | {"volumes": [*spec["volumes"], claim]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orchestray-0"}, "spec": spec}
    for manifest in (account, *manifests, pod):
        reply = _create(kubernetes, manifest)
        assert (reply.status_code, reply.headers.get("Warning")) == (201, None), reply.text

    as_root = pod | {"metadata": {"name": "as-root"}, "spec": spec | {"securityContext": {}}}
    assert "violates PodSecurity" in _create(kubernetes, as_root).text
