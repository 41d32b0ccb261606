"""Cluster membership records on every backend."""

from services.model.keys import InstanceKey
from services.store.clusters import ClusterRecord


async def test_a_record_of_any_size_is_replaced_whole_and_deleted_with_its_cluster(store):
    for name in ("small", "large"):
        await store.clusters.create(ClusterRecord(id=name, master_key=InstanceKey(name, 3306)))
    long = "".join(map(str, range(40_000)))
    await store.memberships.put([("small", "{}"), ("large", long), ("forgotten", "{}")])
    assert await store.memberships.load() == {"small": "{}", "large": long}
    await store.memberships.put([("large", "[]")])
    await store.clusters.forget("small")
    assert await store.memberships.load() == {"large": "[]"}
