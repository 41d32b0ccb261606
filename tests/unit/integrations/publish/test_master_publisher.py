"""Masters in key-value stores: written at once, all keys together, repaired, and never one that has died."""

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
from tests.support.mysql.servers import wait_until_async
from tests.support.outside.consul import FakeConsul

OLD, NEW = InstanceKey("127.0.0.1", 3306), InstanceKey("127.0.0.1", 3307)
ORDERS = PublishedMaster(cluster_id="c1", alias="orders", key=OLD)


class Running:
    def __init__(self, settings: Settings) -> None:
        self.said, self.acts = list[str](), True
        self.closed, self.asked = set[InstanceKey](), 0
        self.masters = CurrentMasters(self._confirm)
        self.publisher = MasterPublisher(
            self.masters,
            lambda: key_value_stores(settings),
            lambda: settings.KVClusterMasterPrefix,
            acts=lambda: self.acts,
            report=self.said.append,
        )

    async def _confirm(self, key: InstanceKey) -> bool:
        self.asked += 1
        return key not in self.closed


@contextlib.asynccontextmanager
async def _running(**settings: Any) -> AsyncIterator[Running]:
    running = Running(from_mapping(settings).settings)
    task = asyncio.create_task(running.publisher.run())
    yield running
    task.cancel()
    await asyncio.wait({task})


async def _until(condition: Callable[[], Any]) -> None:
    async def holds() -> Any:
        return condition()

    await wait_until_async(holds, 10)


@pytest.fixture
async def consul() -> AsyncIterator[FakeConsul]:
    async with FakeConsul("fra", "ams", token="t") as found:
        yield found


def _address(consul: FakeConsul) -> dict[str, str]:
    return {"ConsulAddress": consul.address, "ConsulAclToken": "t"}


async def test_the_five_keys_of_a_cluster_are_one_transaction(consul: FakeConsul) -> None:
    async with _running(**_address(consul)) as running:
        running.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        assert consul.data["fra"] == {
            "mysql/master/orders": "127.0.0.1:3306",
            "mysql/master/orders/hostname": "127.0.0.1",
            "mysql/master/orders/port": "3306",
            "mysql/master/orders/ipv4": "127.0.0.1",
            "mysql/master/orders/ipv6": "",
        }
        assert [(where, len(keys)) for where, keys in consul.transactions] == [("fra", 5)]
        running.masters.reported([ORDERS])
        await asyncio.sleep(0.1)
        assert len(consul.transactions) == 1, "nothing has changed"


async def test_a_promoted_master_is_written_and_the_dead_one_not_again(consul: FakeConsul) -> None:
    async with _running(**_address(consul)) as running:
        running.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        running.masters.promoted("c1", NEW)
        await _until(lambda: consul.data["fra"]["mysql/master/orders"] == "127.0.0.1:3307")
        running.masters.reported([ORDERS])  # Topology saw it before it died
        await asyncio.sleep(0.1)
        assert consul.data["fra"]["mysql/master/orders/port"] == "3307"
        running.masters.reported([PublishedMaster(cluster_id="c1", alias="orders", key=NEW)])
        running.masters.reported([ORDERS])  # a planned takeover back
        await _until(lambda: consul.data["fra"]["mysql/master/orders/port"] == "3306")


async def test_one_that_is_not_verified_any_more_is_not_written_again(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another node may have replaced it, and written its successor."""
    monkeypatch.setattr("services.integrations.publish.master_publisher._CHECK_SECONDS", 0.05)
    async with _running(**_address(consul)) as running:
        running.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        running.masters.reported([replace(ORDERS, is_verified=False)])
        consul.data["fra"]["mysql/master/orders"] = "127.0.0.1:3307"
        await asyncio.sleep(0.3)
        assert consul.data["fra"]["mysql/master/orders"] == "127.0.0.1:3307"
        running.masters.promoted("c1", NEW)  # its name is still known
        await _until(lambda: consul.data["fra"]["mysql/master/orders/port"] == "3307")
        running.masters.reported([replace(ORDERS, is_verified=False)])
        consul.data["fra"].clear()
        await _until(lambda: len(consul.data["fra"]) == 5)


async def test_a_node_that_does_not_act_writes_nothing(consul: FakeConsul) -> None:
    async with _running(**_address(consul)) as running:
        running.acts = False
        running.masters.reported([ORDERS])
        await asyncio.sleep(0.2)
        assert consul.transactions == []


async def test_what_others_changed_is_repaired(consul: FakeConsul, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("services.integrations.publish.master_publisher._CHECK_SECONDS", 0.1)
    async with _running(**_address(consul)) as running:
        running.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"])
        consul.data["fra"].clear()
        await _until(lambda: len(consul.data["fra"]) == 5)


async def test_a_store_that_is_down_delays_no_other_and_is_reported_once(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("services.integrations.publish.master_publisher._AGAIN_SECONDS", 0.1)
    wanted = {**_address(consul), "ConsulCrossDataCenterDistribution": True, "EtcdAddress": "127.0.0.1:1"}
    consul.unreachable.add("ams")
    async with _running(**wanted) as running:
        running.masters.reported([ORDERS])
        await _until(lambda: consul.data["fra"] and len(running.said) == 2)
        await asyncio.sleep(0.4)
        about_etcd, about_ams = sorted(running.said, key=lambda text: "Consul" in text)
        assert about_etcd.startswith("etcd http://127.0.0.1:1 is unreachable: ")
        assert about_ams.startswith(
            "Consul in other data centers ams returned HTTP 500: No path to datacenter: "
        )
        consul.unreachable.clear()
        await _until(lambda: consul.data["ams"] == consul.data["fra"])
        await _until(lambda: "Consul in other data centers is up to date again" in running.said)


async def test_submitting_says_what_was_refused(consul: FakeConsul) -> None:
    async with _running(**_address(consul)) as running:
        running.masters.reported([ORDERS])
        assert (await running.publisher.submit([ORDERS]))["mysql/master/orders"] == "127.0.0.1:3306"
    async with _running(ConsulAddress=consul.address, ConsulAclToken="secret") as running:
        running.masters.reported([ORDERS])
        with pytest.raises(KeyValueError, match="Consul returned HTTP 403: Permission denied") as caught:
            await running.publisher.submit([ORDERS])
        assert "secret" not in str(caught.value)


async def test_a_certificate_that_nobody_trusts_is_refused(tmp_path: Path) -> None:
    files = Authority(tmp_path).files("127.0.0.1")
    async with FakeConsul(certificate=(files.certificate, files.key)) as consul:
        (store,) = key_value_stores(
            from_mapping({"ConsulAddress": consul.address, "ConsulScheme": "https"}).settings
        )
        with pytest.raises(KeyValueError, match="failed certificate verification"):
            await store.read("x")
        await store.close()


@pytest.mark.parametrize(("read_only", "published"), [(False, ["c1"]), (True, [])])
def test_a_cluster_without_an_alias_has_its_id(read_only: bool, published: list[str]) -> None:
    master = Instance(key=OLD, is_last_check_valid=True, read_only=read_only)
    cluster = Cluster(id="c1", name=str(OLD), alias=str(OLD), domain="", master_key=OLD, instance_keys=(OLD,))
    assert [
        one.name for one in masters_to_publish(Topology({OLD: master}, (cluster,), 0.0)) if one.is_verified
    ] == published


async def test_a_master_that_takes_no_writes_now_is_written_when_it_does(
    consul: FakeConsul, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was promoted without being opened, or was replaced since the last poll of this node."""
    monkeypatch.setattr("services.integrations.publish.master_publisher._AGAIN_SECONDS", 0.01)
    async with _running(**_address(consul)) as running:
        running.closed.add(OLD)
        running.masters.reported([ORDERS])
        await _until(lambda: running.asked > 1)
        assert await running.publisher.submit([ORDERS]) == {}
        assert consul.transactions == []
        running.closed.clear()
        await _until(lambda: consul.data["fra"])


async def test_without_a_store_submitting_gives_the_pairs() -> None:
    async with _running() as running:
        assert (await running.publisher.submit([ORDERS]))["mysql/master/orders"] == str(OLD)
