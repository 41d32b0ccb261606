"""Masters are published to key-value stores promptly and atomically, and a dead master never is."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.config import Settings, from_mapping
from services.integrations.publish.current_masters import CurrentMasters
from services.integrations.publish.key_values import KeyValueError
from services.integrations.publish.master_publisher import MasterPublisher
from services.integrations.publish.masters import PublishedMaster, masters_to_publish
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Topology
from services.policies.integrations import key_value_stores
from tests.support.hosts.certificates import Authority
from tests.support.outside.consul import FakeConsul
from tests.support.waiting import wait_until_async

OLD, NEW = InstanceKey("127.0.0.1", 3306), InstanceKey("127.0.0.1", 3307)
ORDERS = PublishedMaster(cluster_id="c1", alias="orders", key=OLD)


class PublisherHarness:
    def __init__(self, settings: Settings) -> None:
        self.messages, self.is_leader = list[str](), True
        self.read_only_servers, self.confirm_calls = set[InstanceKey](), 0
        self.masters = CurrentMasters(self._confirm)
        self.publisher = MasterPublisher(
            self.masters,
            lambda: key_value_stores(settings),
            lambda: settings.KVClusterMasterPrefix,
            is_leader=lambda: self.is_leader,
            report=self.messages.append,
        )

    async def _confirm(self, key: InstanceKey) -> bool:
        self.confirm_calls += 1
        return key not in self.read_only_servers


@contextlib.asynccontextmanager
async def _running_publisher(**settings: Any) -> AsyncIterator[PublisherHarness]:
    harness = PublisherHarness(from_mapping(settings).settings)
    task = asyncio.create_task(harness.publisher.run())
    yield harness
    task.cancel()
    await asyncio.wait({task})


async def _until(condition: Callable[[], Any]) -> None:
    async def holds() -> Any:
        return condition()

    await wait_until_async(holds, 10)


@pytest.fixture
async def consul() -> AsyncIterator[FakeConsul]:
    async with FakeConsul("fra", "ams", token="t") as consul:
        yield consul


def _consul_settings(consul: FakeConsul) -> dict[str, str]:
    return {"ConsulAddress": consul.address, "ConsulAclToken": "t"}


async def test_the_five_keys_of_a_cluster_are_written_in_one_transaction(consul: FakeConsul) -> None:
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        assert consul.data["fra"] == {
            "mysql/master/orders": "127.0.0.1:3306",
            "mysql/master/orders/hostname": "127.0.0.1",
            "mysql/master/orders/port": "3306",
            "mysql/master/orders/ipv4": "127.0.0.1",
            "mysql/master/orders/ipv6": "",
        }
        assert [(where, len(keys)) for where, keys in consul.transactions] == [("fra", 5)]
        harness.masters.reported([ORDERS])
        await asyncio.sleep(0.1)
        assert len(consul.transactions) == 1, "nothing has changed"


async def test_a_stale_report_does_not_overwrite_a_promoted_master(consul: FakeConsul) -> None:
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        harness.masters.promoted("c1", NEW)
        await _until(lambda: consul.data["fra"]["mysql/master/orders"] == "127.0.0.1:3307")
        harness.masters.reported([ORDERS])  # a stale report from before the master died
        await asyncio.sleep(0.1)
        assert consul.data["fra"]["mysql/master/orders/port"] == "3307"
        harness.masters.reported([PublishedMaster(cluster_id="c1", alias="orders", key=NEW)])
        harness.masters.reported([ORDERS])  # a planned takeover back
        await _until(lambda: consul.data["fra"]["mysql/master/orders/port"] == "3306")


async def test_a_master_that_is_no_longer_verified_is_not_rewritten(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another node may have replaced that master and published its successor."""
    monkeypatch.setattr("services.integrations.publish.master_publisher._CHECK_SECONDS", 0.05)
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        harness.masters.reported([replace(ORDERS, is_verified=False)])
        consul.data["fra"]["mysql/master/orders"] = "127.0.0.1:3307"
        await asyncio.sleep(0.3)
        assert consul.data["fra"]["mysql/master/orders"] == "127.0.0.1:3307"
        harness.masters.promoted("c1", NEW)  # the cluster's alias is still known
        await _until(lambda: consul.data["fra"]["mysql/master/orders/port"] == "3307")
        harness.masters.reported([replace(ORDERS, is_verified=False)])
        consul.data["fra"].clear()
        await _until(lambda: len(consul.data["fra"]) == 5)


async def test_a_node_that_is_not_the_leader_writes_nothing(consul: FakeConsul) -> None:
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.is_leader = False
        harness.masters.reported([ORDERS])
        await asyncio.sleep(0.2)
        assert consul.transactions == []


async def test_externally_deleted_keys_are_restored(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("services.integrations.publish.master_publisher._CHECK_SECONDS", 0.1)
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        consul.data["fra"].clear()
        await _until(lambda: len(consul.data["fra"]) == 5)


async def test_an_unreachable_store_does_not_block_other_stores_and_is_reported_once(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("services.integrations.publish.master_publisher._AGAIN_SECONDS", 0.1)
    wanted = {
        **_consul_settings(consul),
        "ConsulCrossDataCenterDistribution": True,
        "EtcdAddress": "127.0.0.1:1",
    }
    consul.unreachable.add("ams")
    async with _running_publisher(**wanted) as harness:
        harness.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"] and len(harness.messages) == 2)
        await asyncio.sleep(0.4)
        about_etcd, about_ams = sorted(harness.messages, key=lambda text: "Consul" in text)
        assert about_etcd.startswith("etcd http://127.0.0.1:1 is unreachable: ")
        assert about_ams.startswith(
            "Consul in other data centers ams returned HTTP 500: No path to datacenter: "
        )
        consul.unreachable.clear()
        await _until(lambda: consul.data["ams"] == consul.data["fra"])
        await _until(lambda: "Consul in other data centers is up to date again" in harness.messages)


async def test_submit_reports_a_refusal_without_revealing_the_token(consul: FakeConsul) -> None:
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.masters.reported([ORDERS])
        assert (await harness.publisher.submit([ORDERS]))["mysql/master/orders"] == "127.0.0.1:3306"
    async with _running_publisher(ConsulAddress=consul.address, ConsulAclToken="secret") as harness:
        harness.masters.reported([ORDERS])
        with pytest.raises(KeyValueError, match="Consul returned HTTP 403: Permission denied") as caught:
            await harness.publisher.submit([ORDERS])
        assert "secret" not in str(caught.value)


async def test_an_untrusted_certificate_is_refused(tmp_path: Path) -> None:
    files = Authority(tmp_path).files("127.0.0.1")
    async with FakeConsul(certificate=(files.certificate, files.key)) as consul:
        (store,) = key_value_stores(
            from_mapping({"ConsulAddress": consul.address, "ConsulScheme": "https"}).settings
        )
        with pytest.raises(KeyValueError, match="failed certificate verification"):
            await store.read("x")
        await store.close()


@pytest.mark.parametrize(("read_only", "published"), [(False, ["c1"]), (True, [])])
def test_a_writable_master_without_a_cluster_alias_is_published_under_the_cluster_id(
    read_only: bool, published: list[str]
) -> None:
    master = Instance(key=OLD, is_last_check_valid=True, read_only=read_only)
    cluster = Cluster(id="c1", name=str(OLD), alias=str(OLD), domain="", master_key=OLD, instance_keys=(OLD,))
    assert [
        published_master.name
        for published_master in masters_to_publish(Topology({OLD: master}, (cluster,), 0.0))
        if published_master.is_verified
    ] == published


async def test_a_read_only_master_is_published_once_it_is_writable(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The master was promoted without being made writable, or was replaced since this node's last poll."""
    monkeypatch.setattr("services.integrations.publish.master_publisher._AGAIN_SECONDS", 0.01)
    async with _running_publisher(**_consul_settings(consul)) as harness:
        harness.read_only_servers.add(OLD)
        harness.masters.reported([ORDERS])
        await _until(lambda: harness.confirm_calls > 1)
        assert await harness.publisher.submit([ORDERS]) == {}
        assert consul.transactions == []
        harness.read_only_servers.clear()
        await _until(lambda: consul.data["fra"])


async def test_submit_returns_the_pairs_even_without_a_store() -> None:
    async with _running_publisher() as harness:
        assert (await harness.publisher.submit([ORDERS]))["mysql/master/orders"] == str(OLD)
