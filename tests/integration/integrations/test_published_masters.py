"""Masters are published to real key-value stores: Consul, etcd and ZooKeeper."""

from __future__ import annotations

import asyncio
import base64
import json
import socket
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from services.config import from_mapping
from services.integrations.publish.consul import Consul, MultiDataCenterConsul
from services.integrations.publish.current_masters import CurrentMasters
from services.integrations.publish.etcd import Etcd
from services.integrations.publish.key_values import KeyValueStore
from services.integrations.publish.master_publisher import MasterPublisher
from services.integrations.publish.masters import PublishedMaster
from services.integrations.publish.zookeeper import ZooKeeper
from services.model.keys import InstanceKey
from services.model.records.recoveries import DeposedMaster
from services.node.publishing import Publishing
from services.policies.integrations import key_value_stores
from services.sandbox.topology import MySQLTopology
from services.store.store import Store
from tests.support.hosts.certificates import Authority
from tests.support.hosts.promises import Promise
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import Node, http_get, settings_of
from tests.support.outside.key_value_servers import consul, etcd, zookeeper
from tests.support.waiting import wait_until, wait_until_async

pytestmark = pytest.mark.long

PAIRS = {"mysql/master/a": "db1:3306", "mysql/master/a/port": "3306", "mysql/master/a/ipv6": ""}


async def _assert_reads_and_writes(store: KeyValueStore) -> None:
    try:
        assert await store.read("mysql/master") == {}
        await store.write(PAIRS)
        await store.write({**PAIRS, "mysql/master/a": "db2:3306", "mysql/master/b ä": "x"})
        found = await store.read("mysql/master")
        named = {key: value for key, value in found.items() if value or key in PAIRS}
        assert named == {**PAIRS, "mysql/master/a": "db2:3306", "mysql/master/b ä": "x"}
        for number in range(40):  # a reply that arrives in many parts
            await store.write({f"mysql/master/c{number}": "x" * 20_000})
        assert len(await store.read("mysql/master")) == len(found) + 40
        assert (await store.read(""))["mysql/master/a"] == "db2:3306", "KVClusterMasterPrefix may be empty"
    finally:
        await store.close()


async def test_consul_stores_and_returns_keys(tmp_path: Path) -> None:
    with consul(tmp_path) as address:
        await _assert_reads_and_writes(Consul(f"http://{address}", ""))
        await _assert_reads_and_writes(
            MultiDataCenterConsul(f"http://{address}", "")
        )  # having no other data centers is not an error


async def test_etcd_stores_and_returns_keys(tmp_path: Path) -> None:
    with etcd(tmp_path) as address:
        await _assert_reads_and_writes(Etcd([f"http://{address}"]))


def _send_json(url: str, body: object, method: str = "POST", **headers: str) -> Any:
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(request, timeout=10) as reply:
        return json.load(reply)


async def _assert_publishes(**keys: object) -> None:
    """Assert that the publisher writes a master to the configured stores and reports no problem."""
    settings, reports = from_mapping(keys).settings, []

    async def confirm(_key: InstanceKey) -> bool:
        return True

    masters = CurrentMasters(confirm)
    masters.reported([PublishedMaster(cluster_id="c1", alias="shop", key=InstanceKey("127.0.0.1", 3306))])
    stores = partial(key_value_stores, settings)
    publisher = MasterPublisher(
        masters, stores, lambda: "mysql/master", is_leader=lambda: True, report=reports.append
    )
    task, (store, *_) = asyncio.create_task(publisher.run()), stores()
    try:
        found = await wait_until_async(lambda: store.read("mysql/master/"), 20)
        assert (found["mysql/master/shop"], reports) == ("127.0.0.1:3306", [])
    finally:
        task.cancel()
        await asyncio.wait({task})
        await store.close()


async def test_publishing_to_consul_needs_permissions_only_on_the_prefix(tmp_path: Path) -> None:
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": "root"}}
    with consul(tmp_path, primary_datacenter="dc1", acl=acl) as address:
        url, root = f"http://{address}/v1/acl", {"X-Consul-Token": "root"}
        wait_until(lambda: http_get(f"{url}/policies", headers=root)[0] == 200, 30)
        rules = 'key_prefix "mysql/master/" { policy = "write" }'
        _send_json(f"{url}/policy", {"Name": "masters", "Rules": rules}, "PUT", **root)
        token = _send_json(f"{url}/token", {"Policies": [{"Name": "masters"}]}, "PUT", **root)["SecretID"]
        await _assert_publishes(
            ConsulAddress=address, ConsulAclToken=token, ConsulCrossDataCenterDistribution=True
        )


async def test_publishing_to_etcd_needs_permissions_only_on_the_prefix(tmp_path: Path) -> None:
    with etcd(tmp_path) as address:
        url = f"http://{address}/v3/auth"
        for name in ("root", "orc"):
            _send_json(f"{url}/user/add", {"name": name, "password": "pw"})
            _send_json(f"{url}/role/add", {"name": name})
            _send_json(f"{url}/user/grant", {"user": name, "role": name})
        first, end = (base64.b64encode(key).decode() for key in (b"mysql/master/", b"mysql/master0"))
        _send_json(
            f"{url}/role/grant", {"name": "orc", "perm": {"permType": 2, "key": first, "range_end": end}}
        )
        _send_json(f"{url}/enable", {})
        await _assert_publishes(EtcdAddress=address, EtcdUser="orc", EtcdPassword="pw")


async def test_publishing_to_etcd_works_with_a_private_ca_and_a_client_certificate(tmp_path: Path) -> None:
    files = Authority(tmp_path / "tls").files("127.0.0.1")

    with etcd(tmp_path, files) as address:
        await _assert_publishes(
            EtcdAddress=address,
            EtcdSSLCAFile=str(files.authority),
            EtcdSSLCertFile=str(files.certificate),
            EtcdSSLPrivateKeyFile=str(files.key),
        )


async def test_a_hung_etcd_member_is_tried_only_once(tmp_path: Path) -> None:
    with etcd(tmp_path) as address, socket.create_server(("127.0.0.1", 0)) as hung:
        await _assert_reads_and_writes(
            Etcd([f"http://127.0.0.1:{hung.getsockname()[1]}", f"http://{address}"])
        )
        hung.setblocking(False)
        hung.accept()[0].close()
        with pytest.raises(BlockingIOError):
            hung.accept()


async def test_zookeeper_stores_and_returns_keys(tmp_path: Path) -> None:
    with zookeeper(tmp_path) as address:
        await _assert_reads_and_writes(ZooKeeper(address))


def test_the_promoted_server_is_published_to_etcd_after_a_failover(
    tmp_path: Path, make_topology: Callable[..., MySQLTopology], make_node: Callable[..., Node]
) -> None:
    topology = make_topology(replicas=2)
    master, replicas = topology.master, topology.replicas
    with etcd(tmp_path) as address:
        settings = settings_of(
            topology.accounts.orchestray,
            master,
            EtcdAddress=address,
            DetectClusterAliasQuery="SELECT 'orders'",
        )
        node = make_node(settings).start()
        node.wait_settled(master, replicas)

        def published() -> str:
            pairs = node.try_api("submit-masters-to-kv-stores/orders", 10) or []
            return next((pair["Value"] for pair in pairs if pair["Key"] == "mysql/master/orders"), "")

        wait_until(lambda: published() == str(master.key), 20, lambda: node.log_text)
        master.kill()
        promise = Promise(3)

        def written() -> bool:
            async def read() -> str:
                store = Etcd([f"http://{address}"])
                try:
                    return (await store.read("mysql/master/orders"))["mysql/master/orders"]
                finally:
                    await store.close()

            return asyncio.run(read()) in {str(replica.key) for replica in replicas}

        promise.wait_for(written, lambda: node.log_text)
        (new,) = [replica for replica in replicas if replica.variable("read_only") == "0"]
        wait_until(lambda: published() == str(new.key), 20, lambda: node.log_text)


async def test_a_master_is_confirmed_only_if_it_is_writable_and_not_deposed(
    tmp_path: Path, mariadb_stage: Stage
) -> None:
    server, store, reports = mariadb_stage.server(), await Store.open(tmp_path / "store.db"), list[str]()
    settings = from_mapping(
        {"MySQLTopologyUser": server.user, "MySQLTopologyPassword": server.password}
    ).settings
    confirm = Publishing(
        store, lambda: settings, is_leader=lambda: True, report=reports.append
    ).masters.confirm
    try:
        server.execute("SET GLOBAL read_only = 1")
        assert [await confirm(server.key) for _ in range(2)] == [False, False]
        server.execute("SET GLOBAL read_only = 0")
        assert await confirm(server.key)
        deposed = DeposedMaster(
            cluster_id="c", key=server.key, deposed_at="", until="", term=1, recovery_uid=""
        )
        await store.clusters.promote(
            "c", expected=server.key, master=InstanceKey("db2", 1), at="", term=1, deposed=deposed
        )
        assert not await confirm(server.key)
    finally:
        await store.close()
    assert [report.rpartition(": ")[2] for report in reports] == ["it is read-only", "it is deposed"]
