"""Which cluster gets an alias when several clusters suggest the same one."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from services.model.channel import Channel
from services.model.instance import CheckOutcome
from services.model.topology.lookup import find_cluster
from services.model.topology.tree import ClusterIdentity, Topology, TreePolicy, derive
from tests.unit.model.builders import NOW, key, server, tree


def identity(cluster: str, master: str, alias: str = "", **facts: Any) -> ClusterIdentity:
    """Build the identity of a cluster that currently holds the alias."""
    return ClusterIdentity(id=cluster, master_key=key(master), current_alias=alias, **facts)


def aliases(topology: Topology) -> dict[str, str]:
    return {cluster.master_key.hostname: cluster.alias.partition(":")[0] for cluster in topology.clusters}


def contested(topology: Topology) -> dict[str, str]:
    return {
        cluster.master_key.hostname: cluster.contested_alias
        for cluster in topology.clusters
        if cluster.contested_alias
    }


DEAD = {"last_check_outcome": CheckOutcome.REFUSED}


def test_an_alias_stays_with_the_cluster_that_has_it_when_its_master_dies() -> None:
    servers = [
        server(name, source, suggested_cluster_alias="shop", **facts)
        for name, source, facts in (
            ("a1", "", DEAD),
            ("a2", "a1", {"read_only": True}),
            ("b1", "", {}),
            ("b2", "b1", {}),
        )
    ]
    topology = tree(*servers, identities=(identity("a", "a1", "shop"), identity("b", "b1")))
    assert aliases(topology) == {"a1": "shop", "b1": "b1"}
    assert contested(topology) == {"b1": "shop"}


def test_an_alias_follows_the_promoted_master() -> None:
    old = server("a1", suggested_cluster_alias="shop", **DEAD)
    new, other = (server(name, suggested_cluster_alias="shop") for name in ("a2", "b1"))
    promoted = identity("a", "a2", "shop", deposed=frozenset({key("a1")}))
    topology = tree(old, new, other, identities=(promoted, identity("b", "b1")))
    assert aliases(topology) == {"a1": "a1", "a2": "shop", "b1": "b1"}
    assert contested(topology) == {"b1": "shop"}, "what is left under the old master is no other cluster"


def test_an_alias_from_a_name_pattern_also_follows_the_promoted_master() -> None:
    by_name = (("^shop", "shop"), ("^till", "till"))
    promoted = identity("one", "till-1", "shop", deposed=frozenset({key("shop-1")}))
    servers = (server("shop-1"), server("till-1"), server("till-9"))
    policy = TreePolicy(aliases_by_name=by_name)
    topology = derive(servers, (promoted,), policy, NOW)
    assert aliases(topology) == {"shop-1": "shop-1", "till-1": "shop", "till-9": "till"}
    configured_anew = TreePolicy(aliases_by_name=(("^till-1", "counter"),))
    assert aliases(derive(servers, (promoted,), configured_anew, NOW))["till-1"] == "counter"


def test_a_multi_source_replica_does_not_carry_an_alias_to_its_other_source() -> None:
    """The replica also suggests ``shop-1``'s alias in the tree of ``till-1``, which has more replicas."""
    both = server(
        "both",
        "till-1",
        suggested_cluster_alias="shop",
        read_only=True,
        channels=tuple(Channel(name=name, master_key=key(name)) for name in ("shop-1", "till-1")),
    )
    servers = (server("shop-1", suggested_cluster_alias="shop"), server("till-1"), both)
    for alias in ("", "shop"):  # even if the other tree was discovered first and took the alias
        topology = tree(*servers, identities=(identity("t", "till-1", alias), identity("s", "shop-1")))
        cluster = find_cluster(topology, "shop")
        assert cluster is not None
        assert cluster.master_key == key("shop-1")
        assert contested(topology) == {}, "there is no conflict to fix"


def test_an_alias_survives_a_dead_master_but_ends_when_the_master_suggests_none() -> None:
    identities = (identity("a", "a1", "shop"),)
    assert aliases(tree(server("a1", **DEAD), identities=identities)) == {"a1": "shop"}
    assert aliases(tree(server("a1"), identities=identities)) == {"a1": "a1"}


def test_an_operator_can_assign_an_alias_to_another_cluster() -> None:
    servers = (server("a1", suggested_cluster_alias="shop"), server("b1"))
    given_to_b = ClusterIdentity(id="b", master_key=key("b1"), alias="shop")
    topology = tree(*servers, identities=(identity("a", "a1", "shop"), given_to_b))
    assert aliases(topology) == {"a1": "a1", "b1": "shop"}


FLEETS = st.lists(
    st.fixed_dictionaries(
        {
            "suggested_cluster_alias": st.sampled_from(["", "x", "y"]),
            "read_only": st.booleans(),
            "last_check_outcome": st.sampled_from([CheckOutcome.OK, CheckOutcome.REFUSED]),
        }
    ),
    min_size=1,
    max_size=6,
)


@given(FLEETS, FLEETS)
def test_no_alias_is_assigned_twice_or_taken_from_a_cluster_that_still_suggests_it(
    before: list[Any], after: list[Any]
) -> None:
    """A cluster that still suggests its alias keeps it, whatever happens to the other clusters."""
    names = [f"m{number}" for number in range(6)]
    first = tree(*(server(name, **facts) for name, facts in zip(names, before, strict=False)))
    had = {name: "" if alias == name else alias for name, alias in aliases(first).items()}
    identities = tuple(identity(name, name, had.get(name, "")) for name in names)
    second = tree(
        *(server(name, **facts) for name, facts in zip(names, after, strict=False)), identities=identities
    )
    found = aliases(second)
    assert len(set(found.values())) == len(found)
    for name, facts in zip(names, after, strict=False):
        if had.get(name) and facts["suggested_cluster_alias"] == had[name]:
            assert found[name] == had[name]
