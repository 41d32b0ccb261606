"""Cluster records on every backend."""

from services.model.keys import InstanceKey
from services.store.clusters import StoredCluster


async def test_a_record_of_any_size_is_replaced_whole_and_deleted_with_its_cluster(store):
    for name in ("small", "large"):
        await store.clusters.create(StoredCluster(id=name, master_key=InstanceKey(name, 3306)))
    long = "".join(map(str, range(40_000)))
    await store.cluster_records.put([("small", "{}"), ("large", long), ("forgotten", "{}")])
    assert await store.cluster_records.load() == {"small": "{}", "large": long}
    await store.cluster_records.put([("large", "[]")])
    await store.clusters.forget("small")
    assert await store.cluster_records.load() == {"large": "[]"}
