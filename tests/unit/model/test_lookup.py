"""Looking up servers and clusters by a name, alias or partial name."""

from __future__ import annotations

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import CheckOutcome, Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.topology.lookup import cluster_by_alias, find_cluster, partial_name_key, short_name_key
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive


def server(host: str, port: int = 3306, *, of: InstanceKey = NO_KEY, alias: str = "") -> Instance:
    return Instance(
        key=InstanceKey(host, port),
        master_key=of,
        read_coordinates=BinlogCoordinates("bin.000001", 4),
        suggested_cluster_alias=alias,
        last_check_outcome=CheckOutcome.OK,
        checked_at=1.0,
        seen_at=1.0,
    )


def topology(*instances: Instance, identities: tuple[ClusterIdentity, ...] = ()) -> Topology:
    return derive(instances, identities, TreePolicy(), now=1.0)


ORDERS_MASTER = InstanceKey("orders-1.example.com", 3306)
USERS_MASTER = InstanceKey("users-1.example.com", 3307)
FLEET = topology(
    server("orders-1.example.com", alias="orders"),
    server("orders-2.example.com", of=ORDERS_MASTER),
    server("users-1.example.com", 3307),
    server("10.0.0.11"),
    identities=(
        ClusterIdentity(id="c-orders", master_key=ORDERS_MASTER),
        ClusterIdentity(id="c-users", master_key=USERS_MASTER, alias="users-2"),
    ),
)


@pytest.mark.parametrize(
    ("hint", "name"),
    [
        ("orders-1.example.com:3306", "orders-1.example.com:3306"),  # exact name
        ("orders", "orders-1.example.com:3306"),  # exact alias
        ("c-users", "users-1.example.com:3307"),  # id
        ("orders-2.example.com:3306", "orders-1.example.com:3306"),  # exact member
        ("orders-2.example.com", "orders-1.example.com:3306"),  # default port
        ("rders-2", "orders-1.example.com:3306"),  # fuzzy member
        ("USERS-1:3307", "users-1.example.com:3307"),
        ("10.0.0.11", "10.0.0.11:3306"),
    ],
)
def test_a_hint_finds_its_cluster(hint: str, name: str) -> None:
    cluster = find_cluster(FLEET, hint)
    assert cluster is not None
    assert cluster.name == name


@pytest.mark.parametrize(
    "hint",
    [
        "",
        "orders-",  # two servers could be meant
        "users-1",  # wrong port
        "10.0.0.1",  # an address is never matched partially
        "nowhere",
        "orders-1.example.com:x",
        ":3306",
    ],
)
def test_an_unknown_or_ambiguous_hint_finds_no_cluster(hint: str) -> None:
    assert find_cluster(FLEET, hint) is None


def test_a_hint_without_a_port_uses_the_configured_default_port() -> None:
    cluster = find_cluster(FLEET, "users-1.example.com", default_port=3307)
    assert cluster is not None
    assert cluster.name == "users-1.example.com:3307"


def test_an_alias_takes_precedence_over_a_partial_host_name() -> None:
    """``users-2`` is an alias of one cluster; it must not be completed to anything else."""
    fleet = topology(
        server("users-2.example.com"),
        server("other.example.com"),
        identities=(
            ClusterIdentity(id="x", master_key=InstanceKey("other.example.com", 3306), alias="users-2"),
        ),
    )
    cluster = find_cluster(fleet, "users-2")
    assert cluster is not None
    assert cluster.name == "other.example.com:3306"


def test_an_id_finds_the_cluster_and_not_its_fragment() -> None:
    old, new = InstanceKey("a", 3306), InstanceKey("b", 3306)
    fleet = topology(
        server("a"),
        server("b"),
        identities=(ClusterIdentity(id="c", master_key=new, deposed=frozenset({old})),),
    )
    assert [cluster.is_fragment for cluster in fleet.clusters] == [True, False]
    found = find_cluster(fleet, "c")
    assert found is not None
    assert found.master_key == new


def test_alias_lookup_is_exact() -> None:
    assert cluster_by_alias(FLEET, "orders") is not None
    assert cluster_by_alias(FLEET, "order") is None
    assert cluster_by_alias(FLEET, "") is None


def test_a_partial_name_is_completed_only_if_unambiguous() -> None:
    def completed(host: str, port: int = 3306) -> InstanceKey:
        return partial_name_key(FLEET, InstanceKey(host, port))

    assert completed("orders-2") == InstanceKey("orders-2.example.com", 3306)
    assert completed("orders") == InstanceKey("orders", 3306)  # two
    assert completed("orders-2", 3307) == InstanceKey("orders-2", 3307)  # another port
    assert completed("10.0.0.1") == InstanceKey("10.0.0.1", 3306)  # an address
    assert completed("") == InstanceKey("", 3306)


def test_an_exact_name_is_not_completed_to_a_longer_one() -> None:
    fleet = topology(server("db1"), server("db10"))
    assert partial_name_key(fleet, InstanceKey("db1", 3306)) == InstanceKey("db1", 3306)


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("db1", "db1"),  # not db10
        ("db", "db"),
        ("shop-1", "shop-1.example.com"),  # without its domain
        ("SHOP-1.Example.com", "shop-1.example.com"),
        ("shop-1.example", "shop-1.example.com"),
        ("shop", "shop"),
        ("10.0.0.1", "10.0.0.1"),
        ("10.0", "10.0"),
        ("::1", "::1"),
        ("0:0:0:0:0:0:0:11", "::11"),
        ("2001:DB8::0:5", "2001:db8::5"),
    ],
)
def test_exact_lookup_matches_only_whole_labels_and_addresses(given: str, meant: str) -> None:
    hosts = ("db10", "shop-1.example.com", "10.0.0.11", "::11", "2001:db8::5")
    fleet = topology(*(server(host) for host in hosts))
    assert short_name_key(fleet, InstanceKey(given, 3306)) == InstanceKey(meant, 3306)
    assert short_name_key(fleet, InstanceKey(given, 3307)) == InstanceKey(given, 3307)
    cluster = find_cluster(fleet, given, exactly=True)
    assert (cluster.name if cluster else "") == (f"{meant}:3306" if meant in hosts else "")


def test_an_ambiguous_short_name_is_not_completed() -> None:
    fleet = topology(server("db1.eu.example.com"), server("db1.us.example.com"))
    assert short_name_key(fleet, InstanceKey("db1", 3306)) == InstanceKey("db1", 3306)


def test_the_name_of_a_cluster_with_an_unknown_master_may_have_brackets() -> None:
    fleet = topology(*(server(host, of=InstanceKey("::1", 3306)) for host in ("::2", "::3")))
    for hint in ("::1:3306", "[::1]:3306", "[::1]", "::1", "::2:3306", "[::3]:3306"):
        cluster = find_cluster(fleet, hint, exactly=True)
        assert cluster is not None, hint
        assert cluster.name == "::1:3306"
