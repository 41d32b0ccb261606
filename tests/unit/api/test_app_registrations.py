"""Tests the routes that create and list registrations, such as downtimes and tags, with a real store."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from services.host.times import add_seconds, seconds_until, utc_now
from services.model.downtime_kinds import DowntimeKind
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.registrations import HostAttribute, InstanceTag
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.store.attribute_records import DOWNTIME_KINDS, read_raised_limits
from services.store.clusters import StoredCluster
from services.store.store import Store
from tests.unit.api.app_client import client_of, memory_node
from tests.unit.api.memory_node import ALONE, NOW, R1, R2, M, MemoryNode, fleet, master, replica

NEW = InstanceKey("new.example.com", 3306)


def wire(key: InstanceKey) -> dict[str, Any]:
    return {"Hostname": key.hostname, "Port": key.port}


async def get_details(http: httpx.AsyncClient, path: str) -> Any:
    """Check that the reply is an OK envelope and return its ``Details``."""
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.json()["Code"]) == (200, "OK"), reply.text
    assert reply.json()["Message"]
    return reply.json()["Details"]


async def get_json(http: httpx.AsyncClient, path: str) -> Any:
    reply = await http.get(f"/api/{path}")
    assert reply.status_code == 200, reply.text
    return reply.json()


async def error_of(http: httpx.AsyncClient, path: str, details: Any = None) -> str:
    reply = await http.get(f"/api/{path}")
    assert (reply.status_code, reply.json()["Code"]) == (500, "ERROR"), reply.text
    assert reply.json()["Details"] == details
    return str(reply.json()["Message"])


async def audit_entries(store: Store) -> list[tuple[str, InstanceKey, str]]:
    """Return the audit entries oldest first, without the suffix that marks an anonymous local caller."""
    entries = reversed(await store.audit.page())
    return [(entry.type, entry.instance, entry.message.removesuffix(", by 127.0.0.1")) for entry in entries]


# downtime


@pytest.mark.parametrize(
    ("duration", "seconds"),
    [("", 600), ("/0s", 600), ("/90s", 90), ("/2h", 7200), ("/3d", 259_200), ("/1w%0A", 604_800)],
)
async def test_a_downtime_is_stored_with_owner_reason_and_duration(
    node: MemoryNode, http: httpx.AsyncClient, duration: str, seconds: int
) -> None:
    asked_at = utc_now()
    assert await get_details(
        http, f"begin-downtime/orders-2/3306/me%0A/disk%20%26%20more%0A{duration}"
    ) == wire(R1)
    (downtime,) = await node.store.registrations.downtimes(utc_now())
    assert (downtime.key, downtime.owner, downtime.reason) == (R1, "me", "disk & more")
    assert asked_at <= downtime.begins_at <= utc_now()
    assert downtime.ends_at == add_seconds(downtime.begins_at, seconds)
    assert await audit_entries(node.store) == [
        ("begin-downtime", R1, f"owner: me, reason: disk & more, until {downtime.ends_at}")
    ]


@pytest.mark.parametrize("kind", ["downtime", "maintenance"])
async def test_owner_and_reason_with_special_characters_can_be_query_parameters(
    node: MemoryNode, http: httpx.AsyncClient, kind: str
) -> None:
    duration = "&duration=2h" if kind == "downtime" else ""
    await get_details(http, f"begin-{kind}/orders-2/3306?owner=me%2Fus&reason=disk%20%231%3F{duration}")
    registrations = node.store.registrations
    found = registrations.downtimes if kind == "downtime" else registrations.maintenances
    assert [(row.key, row.owner, row.reason) for row in await found(utc_now())] == [(R1, "me/us", "disk #1?")]
    await get_details(http, f"begin-{kind}/orders-3/3307?reason=disk")
    assert all(row.owner for row in await found(utc_now())), "the caller is the owner"


async def test_a_downtime_is_replaced_and_ended(node: MemoryNode, http: httpx.AsyncClient) -> None:
    for owner in ("me", "you"):
        await get_details(http, f"begin-downtime/orders-2/3306/{owner}/disk/1h")
    assert [row.owner for row in await node.store.registrations.downtimes(utc_now())] == ["you"]
    for _ in range(2):
        assert await get_details(http, "end-downtime/orders-2/3306") == wire(R1), "also when there is none"
    assert await node.store.registrations.downtimes(utc_now()) == ()
    assert [entry[0] for entry in await audit_entries(node.store)] == [
        "begin-downtime",
        "begin-downtime",
        "end-downtime",
    ]


async def test_an_unknown_server_can_be_downtimed(node: MemoryNode, http: httpx.AsyncClient) -> None:
    assert await get_details(http, "begin-downtime/new.example.com/3306/me/why") == wire(NEW)
    assert [row.key for row in await node.store.registrations.downtimes(utc_now())] == [NEW]


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("begin-downtime/a/1/me/why/10", "Invalid duration: '10'; use a number followed by s, m, h, d or w"),
        ("begin-downtime/a/1/me/why/x", "Invalid duration"),
        ("begin-downtime/a/1/me/why/-5m", "Invalid duration"),
        ("begin-downtime/a/1/me/why/999999999w", "more than a hundred years"),
        ("begin-downtime/a/0/me/why", "Invalid port: 0"),
        (f"begin-downtime/a/1/{'o' * 256}/why", "the owner has 256 characters: the maximum is 255"),
        (f"begin-downtime/a/1/me/{'r' * 10_001}", "the reason has 10001 characters: the maximum is 10000"),
        (f"begin-downtime/{'h' * 256}/1/me/why", "the host name has 256 characters"),
        ("begin-downtime/a%20b/1/me/why", "the host name is empty or contains whitespace: 'a b'"),
        ("begin-maintenance/a/x/me/why", "Invalid port: x"),
        (f"begin-maintenance/a/1/{'o' * 256}/why", "the owner has 256 characters"),
        ("end-maintenance/x", "Not a maintenance key: x"),
        ("end-maintenance/a/0", "Invalid port: 0"),
        ("in-maintenance/a/0", "Invalid port: 0"),
        ("register-candidate/a/1/must", "must is unsupported"),
        ("register-candidate/a/1/PREFER", "Invalid CandidatePromotionRule: PREFER; use prefer, neutral"),
        (f"register-candidate/{'h' * 256}/1/prefer", "the host name has 256 characters"),
        ("set-cluster-alias/orders?alias=x", "No cluster has the name orders"),
        ("register-hostname-unresolve/a/1/b%20c", "the virtual name is empty or contains whitespace"),
        (f"register-hostname-unresolve/a/1/{'v' * 256}", "the virtual name has 256 characters"),
        (f"host-attribute/a/{'n' * 129}/v", "the attribute's name has 129 characters: the maximum is 128"),
        ("tag/a/1", "Unable to parse tag: ''; write name or name=value"),
        ("tag/a/1?tag=~role", "A tag cannot begin with ~ or !"),
        ("tag/a/1/x=y/z", "The name of a tag cannot contain =: x=y"),
        (f"tag/a/1?tag={'n' * 129}", "the tag's name has 129 characters"),
        (f"tag/a/1?tag=n={'v' * 256}", "the tag's value has 256 characters"),
        ("tag-value/orders-2/3306?tag=role", f"Tag role not found for {R1}"),
        ("tagged", "Unable to parse tag"),
        ("tagged?tag=a,,b", "Unable to parse tag: ''"),
        ("untag/a/1", "Unable to parse tag"),
        ("untag/a/1?tag=~role", "untag: cannot remove the negated tag ~role"),
        ("untag-all?tag=role", "untag: specify an instance or a tag value: role=value"),
        ("submit-pool-instances/%20?instances=a", "the pool's name is empty"),
        ("submit-pool-instances/web?instances=orders-2,a:0", "the port in 'a:0' is not a number"),
        (f"submit-pool-instances/{'p' * 129}?instances=a", "the pool's name has 129 characters"),
        ("heuristic-cluster-pool-instances/nobody", "Unable to determine cluster name by hint: nobody"),
        ("heuristic-cluster-pool-lag/nobody", "Unable to determine cluster name by hint: nobody"),
        ("heuristic-cluster-pool-lag/orders", f"No instances found in the pools of cluster {M}"),
    ],
)  # fmt: skip
async def test_invalid_registrations_are_errors_and_change_nothing(
    node: MemoryNode, http: httpx.AsyncClient, path: str, message: str
) -> None:
    assert message in await error_of(http, path)
    assert await audit_entries(node.store) == []


# maintenance


async def test_maintenance_is_exclusive_and_can_be_ended_by_server_or_id(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert await get_json(http, "maintenance") == []
    assert (await get_json(http, "in-maintenance/orders-2/3306"))["Message"] == "false"
    assert await get_details(http, "in-maintenance/orders-2/3306") == ""
    assert await get_details(http, "begin-maintenance/orders-2/3306/me/disk") == wire(R1)
    message = await error_of(http, "begin-maintenance/orders-2/3306/you/memory", details=0)
    assert message == f"Cannot begin maintenance for instance: {R1}: it is already in maintenance"
    (listed,) = await get_json(http, "maintenance")
    begun = listed.pop("BeginTimestamp")
    assert 0 <= listed.pop("SecondsElapsed") <= -seconds_until(begun)
    assert list(listed.items()) == [
        ("MaintenanceId", 1),
        ("Key", wire(R1)),
        ("IsActive", True),
        ("Owner", "me"),
        ("Reason", "disk"),
    ]
    (kept,) = await node.store.registrations.maintenances(utc_now())
    assert kept.ends_at == add_seconds(begun, 600)
    assert (await get_json(http, "in-maintenance/orders-2/3306"))["Message"] == "true"
    assert await get_details(http, "in-maintenance/orders-2/3306") == str(R1)
    for _ in range(2):
        assert await get_details(http, "end-maintenance/orders-2/3306") == wire(R1), "also when there is none"
    await get_details(http, "begin-maintenance/orders-2/3306/me/disk")
    assert await get_details(http, "end-maintenance/1") == 1, "ID 1 has already ended"
    assert len(await get_json(http, "maintenance")) == 1
    assert await get_details(http, "end-maintenance/2") == 2
    assert await get_json(http, "maintenance") == []
    assert [entry[:2] for entry in await audit_entries(node.store)] == [
        (kind, R1) for kind in 2 * ("begin-maintenance", "end-maintenance")
    ]


# promotion rules


async def test_register_candidate_stores_the_latest_rule_for_an_hour(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for rule in ("prefer", "neutral", "prefer_not", "must_not"):
        assert await get_details(http, f"register-candidate/orders-2/3306/{rule}") == wire(R1)
    (kept,) = await node.store.registrations.candidates(utc_now())
    assert kept.expires_at == add_seconds(kept.last_suggested, 3600)
    assert await get_json(http, "bulk-promotion-rules") == [
        {
            **wire(R1),
            "PromotionRule": "must_not",
            "LastSuggestedString": kept.last_suggested,
            "PromotionRuleExpiry": kept.expires_at,
        }
    ]
    assert (await audit_entries(node.store))[-1] == ("register-candidate", R1, "must_not")


async def test_a_promotion_rule_from_a_query_is_listed_instead_of_the_registered_rule(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    await get_details(http, f"register-candidate/{R1.hostname}/{R1.port}/prefer")
    await get_details(http, f"register-candidate/{R2.hostname}/{R2.port}/prefer")
    node.set_instances(
        [master(M, replicas=(R1, R2)), replica(R1, M, detected_promotion_rule="must_not"), replica(R2, M)]
    )
    listed = {row["Hostname"]: row for row in await get_json(http, "bulk-promotion-rules")}
    assert {host: row["PromotionRule"] for host, row in listed.items()} == {
        R1.hostname: "must_not",
        R2.hostname: "prefer",
    }
    assert listed[R1.hostname]["LastSuggestedString"] == "2026-11-22T20:46:24Z"
    assert listed[R1.hostname]["PromotionRuleExpiry"] == "2026-11-22T21:46:24Z"


# names


async def test_a_cluster_alias_can_be_set_and_reset(node: MemoryNode, http: httpx.AsyncClient) -> None:
    await node.store.clusters.create(StoredCluster(id="c-orders", master_key=M))
    for given, kept in (("shop%0A", "shop"), ("", "")):
        assert await get_details(http, f"set-cluster-alias/{M}?alias={given}") is None
        (record,) = await node.store.clusters.load()
        assert record.alias == kept
    assert await audit_entries(node.store) == [
        ("set-cluster-alias", NO_KEY, f"cluster {M}: shop"),
        ("set-cluster-alias", NO_KEY, f"cluster {M}: reset to the alias suggested by its servers"),
    ]
    assert "has no ID yet" in await error_of(http, f"set-cluster-alias/{ALONE}?alias=x")
    assert "the alias has 256" in await error_of(http, f"set-cluster-alias/{M}?alias={'a' * 256}")


async def test_a_fragment_left_by_a_failover_cannot_get_an_alias(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    identity = ClusterIdentity(id="c-orders", master_key=ALONE, deposed=frozenset({M}))
    node.topology = derive(fleet(), [identity], TreePolicy(), NOW)
    assert "is a fragment left by an earlier failover" in await error_of(
        http, f"set-cluster-alias/{M}?alias=x"
    )


async def test_a_hostname_unresolve_can_be_registered_and_deregistered(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert await get_details(http, "register-hostname-unresolve/orders-2/3306/vip.example.com%0A") == wire(R1)
    (kept,) = await node.store.registrations.unresolves(utc_now())
    assert (kept.hostname, kept.unresolved_hostname) == (R1.hostname, "vip.example.com")
    assert kept.expires_at == add_seconds(kept.registered_at, 3600)
    for _ in range(2):
        assert await get_details(http, "deregister-hostname-unresolve/orders-2/3306") == wire(R1)
    assert await node.store.registrations.unresolves(utc_now()) == ()
    assert [entry[:2] for entry in await audit_entries(node.store)] == [
        ("register-hostname-unresolve", R1),
        ("deregister-hostname-unresolve", R1),
    ]


async def test_a_name_that_does_not_resolve_to_the_server_is_registered_with_a_warning(
    node: MemoryNode, http: httpx.AsyncClient, hostname_mismatches: list[str]
) -> None:
    hostname_mismatches.append("vip does not resolve on this node")
    reply = await http.get("/api/register-hostname-unresolve/orders-2/3306/vip")
    assert reply.status_code == 200
    assert "; warning: vip does not resolve on this node. " in reply.json()["Message"]
    assert f"deregister-hostname-unresolve -i {R1}" in reply.json()["Message"]
    (entry,) = await node.store.audit.page()
    assert entry.message == "vip (warning: vip does not resolve on this node), by 127.0.0.1"


async def test_host_attributes_are_stored_listed_and_filtered_by_value(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    assert await get_json(http, "host-attribute/attr/rack") == []
    for host, value in (("h2", "b%20x"), ("h1", "ab")):
        assert await get_json(http, f"host-attribute/{host}/rack/{value}") is True
    (kept, _) = await node.store.attributes.named("rack")
    shown = {
        "Hostname": "h1",
        "AttributeName": "rack",
        "AttributeValue": "ab",
        "SubmitTimestamp": kept.submitted_at,
        "ExpireTimestamp": "",
    }
    listed = await get_json(http, "host-attribute/attr/rack")
    assert [row["Hostname"] for row in listed] == ["h1", "h2"]
    assert listed[0] == shown
    assert await get_json(http, "host-attribute/attr/rack?valueMatch=ab") == [shown]
    assert (await audit_entries(node.store))[-1] == ("host-attribute", NO_KEY, "h1: rack=ab")


# tags


async def test_tags_are_set_listed_and_overwritten(node: MemoryNode, http: httpx.AsyncClient) -> None:
    for path in (
        "tag/orders-2/3306?tag=role%3Dbackup%0A",
        "tag/orders-2/3306?tag=new",
        "tag/orders-2/3306/owner/me",
    ):
        assert await get_details(http, path) == wire(R1)
    assert await get_json(http, "tags/orders-2/3306") == ["new=", "owner=me", "role=backup"]
    assert await get_json(http, "tags/orders-1/3306") == []
    for path, value in (
        ("?tag=role", "backup"),
        ("/role", "backup"),
        ("?tag=new", ""),
        ("?tag=owner%0A", "me"),
    ):
        assert await get_json(http, f"tag-value/orders-2/3306{path}") == value
    await get_details(http, "tag/orders-2/3306?tag=role=web")
    assert await get_json(http, "tag-value/orders-2/3306?tag=role") == "web"
    assert ("put-instance-tag", R1, "role=web") in await audit_entries(node.store)


@pytest.mark.parametrize("hint", ["orders", "orders-2/3306"])
async def test_topology_tags_appends_the_tags_to_each_server(http: httpx.AsyncClient, hint: str) -> None:
    plain = (await get_details(http, f"topology/{hint}")).splitlines()
    for path in (
        "orders-2/3306?tag=role=web",
        "orders-2/3306?tag=new",
        "orders-3/3307?tag=[x]",
        "users/3306?tag=y",
    ):
        await get_details(http, f"tag/{path}")
    expected = [f"{line} {tags}" for line, tags in zip(plain, ("[]", "[new,role=web]", "[[x]]"), strict=True)]
    assert (await get_details(http, f"topology-tags/{hint}")).splitlines() == expected


async def test_untag_removes_matching_tags_and_returns_the_affected_servers(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    for host in ("orders-1", "orders-2", "users"):
        await get_details(http, f"tag/{host}/3306?tag=role={'web' if host == 'users' else 'db'}")
        await get_details(http, f"tag/{host}/3306?tag=new")
    assert await get_details(http, "untag/orders-2/3306?tag=role=web") == []
    assert await get_details(http, "untag/orders-2/3306?tag=role=db") == [wire(R1)]
    assert await get_details(http, "untag/orders-2/3306/new") == [wire(R1)]
    assert await get_details(http, "untag/orders-2/3306/new") == []
    assert await get_details(http, "untag-all?tag=new=") == [wire(M), wire(ALONE)]
    assert await get_details(http, "untag-all/role/web") == [wire(ALONE)]
    assert await get_json(http, "tagged?tag=role") == [wire(M)]
    assert [entry[1:] for entry in await audit_entries(node.store) if entry[0] == "delete-instance-tag"] == [
        (R1, "role=db"),
        (R1, "new"),
        (M, "new="),
        (ALONE, "new="),
        (ALONE, "role=web"),
    ]


async def test_tagged_returns_the_servers_that_match_a_tag_expression(http: httpx.AsyncClient) -> None:
    for path in ("orders-1/3306?tag=role=db", "orders-2/3306?tag=role=web", "orders-2/3306?tag=new"):
        await get_details(http, f"tag/{path}")
    for expression, expected in (
        ("role", [M, R1]), ("role%3Dweb", [R1]), ("~new", [M]), ("!new,role", [M]), ("~role=web%0A", [M]),
        ("role,new", [R1]), ("nobody", []),
    ):  # fmt: skip
        assert await get_json(http, f"tagged?tag={expression}") == [wire(key) for key in expected]


# pools


async def test_pools_are_submitted_and_listed_by_cluster_with_their_lag(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    name, lagging = str(M), {"seconds_behind_master": 9, "replication_lag_seconds": 9}
    node.set_instances([master(M, suggested_cluster_alias="orders"), replica(R1, M, **lagging), *fleet()[2:]])
    members = "orders-1,orders-2:3306,%20orders-3:3307,users,nowhere:1"
    assert await get_details(http, f"submit-pool-instances/web?instances={members}") == "web"
    assert await get_details(http, "submit-pool-instances/batch?instances=orders-1%0A") == "batch"
    (kept, *_) = await node.store.pools.members(utc_now())
    assert kept.expires_at == add_seconds(kept.registered_at, 3600)
    assert await get_details(http, f"cluster-pool-instances/{name}") == {
        "batch": [wire(M)],
        "web": [wire(M), wire(R1), wire(R2)],
    }
    every = await get_json(http, "v2/pools")
    assert every["batch"] == [wire(M)]
    assert len(every["web"]) == 5, "with those of other clusters, and unknown ones"
    assert await get_details(http, f"cluster-pool-instances/{name}/batch") == {"batch": [wire(M)]}
    assert await get_details(http, "cluster-pool-instances/orders") == {}, "the exact name only"
    for hint in (name, "orders", "orders-3.example.com:3307"):
        found = await get_details(http, f"heuristic-cluster-pool-instances/{hint}")
        assert [server["Key"] for server in found] == [wire(M), wire(R1), wire(R2)]
    (found,) = await get_details(http, "heuristic-cluster-pool-instances/orders/batch")
    assert found["Key"] == wire(M)
    assert await get_details(http, "heuristic-cluster-pool-lag/orders") == 9
    assert await get_details(http, "heuristic-cluster-pool-lag/orders/batch/") == 0
    assert "No instances found" in await error_of(http, "heuristic-cluster-pool-lag/orders/nobody")
    assert await get_details(http, "submit-pool-instances/web?instances=") == "web"
    assert await get_details(http, f"cluster-pool-instances/{name}") == {"batch": [wire(M)]}
    assert (await audit_entries(node.store))[0] == ("submit-pool-instances", NO_KEY, "pool web: 5 instances")


async def test_a_heuristic_pool_omits_binlog_servers_and_unreachable_servers(
    node: MemoryNode, http: httpx.AsyncClient
) -> None:
    down = {"last_check_outcome": fleet()[0].last_check_outcome.UNKNOWN}
    node.set_instances([master(M), replica(R1, M, version="2.5.1-maxscale"), replica(R2, M, **down)])
    await get_details(http, "submit-pool-instances/web?instances=orders-1,orders-2,orders-3:3307")
    found = await get_details(http, f"heuristic-cluster-pool-instances/{M}/web")
    assert [server["Key"] for server in found] == [wire(M)], "no binlog server, no unreachable server"


@pytest.fixture
async def without_fuzzy_names(tmp_path: Path) -> AsyncIterator[tuple[MemoryNode, httpx.AsyncClient]]:
    async with memory_node(tmp_path, SupportFuzzyPoolHostnames=False) as node, client_of(node) as client:
        yield node, client


async def test_pool_hostnames_are_taken_literally_if_fuzzy_matching_is_off(
    without_fuzzy_names: tuple[MemoryNode, httpx.AsyncClient],
) -> None:
    node, http = without_fuzzy_names
    await get_details(http, f"submit-pool-instances/web?instances=orders-1,{R1}")
    assert [member.key for member in await node.store.pools.members(utc_now())] == [
        InstanceKey("orders-1", 3306),
        R1,
    ]


async def test_the_caller_is_in_the_audit(tmp_path: Path) -> None:
    secured = {"AuthenticationMethod": "basic", "HTTPAuthUser": "dba", "HTTPAuthPassword": "pw"}
    async with memory_node(tmp_path, **secured) as node, client_of(node) as http:
        reply = await http.get("/api/tag/orders-2/3306?tag=new", auth=("dba", "pw"))
        assert reply.status_code == 200
        assert await audit_entries(node.store) == [("put-instance-tag", R1, "new=, by dba from 127.0.0.1")]


@pytest.mark.parametrize(
    "name",
    [
        "tokens-revoked",
        "replication-logins",
        "replication-login-test",
        "declined-repair",
        "exposed-readers",
        "cluster-alias",
    ],
)
async def test_the_nodes_own_records_cannot_be_read_or_written_as_attributes(node, http, name):
    own = HostAttribute(hostname="dba", name=name, value="1", submitted_at=utc_now())
    await node.store.attributes.put(own)
    for spelling in (name, f"{name}%20"):
        assert await get_json(http, f"host-attribute/attr/{spelling}") == []
        assert "own records" in (await http.get(f"/api/host-attribute/dba/{spelling}/0")).text
    assert await node.store.attributes.named(name) == (own,)


@pytest.mark.parametrize(
    ("query", "kind"),
    [
        ("reason=mysqld upgrade (stopping)", DowntimeKind.OPERATOR),
        ("reason=rolling-restart 0a1b2c (stopping)", DowntimeKind.OPERATOR),
        ("reason=rebuild-incomplete", DowntimeKind.OPERATOR),
        ("reason=any words&stage=stop", DowntimeKind.STOP),
    ],
)
async def test_the_kind_of_a_downtime_does_not_depend_on_its_reason(http, node, query, kind) -> None:
    await get_details(http, f"begin-downtime/{R1.hostname}/{R1.port}?{query}")
    (downtime,) = await node.store.registrations.downtimes(utc_now())
    assert await DOWNTIME_KINDS.read(node.store, {R1: downtime.reason}) == {R1: kind}


async def test_only_a_rebuild_begins_the_downtime_of_a_rebuild(http) -> None:
    path = f"begin-downtime/{R1.hostname}/{R1.port}?stage=rebuild"
    assert "restart or stop" in await error_of(http, path)


async def test_a_users_tag_neither_sets_nor_changes_raised_limits(http, node) -> None:
    path = f"tag/{R1.hostname}/{R1.port}?tag=raised-limits=max_connections=1>151>151"
    await get_details(http, path)
    assert await read_raised_limits(node.store, R1) == {}
    await node.store.tags.put(InstanceTag(key=R1, name="raised-limits", value="max_connections=151>151>161"))
    await get_details(http, path)
    assert await read_raised_limits(node.store, R1) == {"max_connections": (151, 151, 161)}
