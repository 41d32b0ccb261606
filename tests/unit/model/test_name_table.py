"""The table that resolves host names and aliases to instance keys."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.model.keys import InstanceKey
from services.model.topology.name_table import NamePolicy, NameTable, self_reported_key

ALIAS, OWN = InstanceKey("db-alias", 3306), InstanceKey("db-7", 3306)


@pytest.mark.parametrize(
    ("method", "own"),
    [
        ("none", None),
        ("", None),
        ("default", "db-7"),
        ("hostname", "db-7"),
        ("@@hostname", "db-7"),
        ("report_host", "db-7.example"),
        ("@@report_host", "db-7.example"),
    ],
)
def test_each_resolve_method_selects_the_self_reported_name(method: str, own: str | None) -> None:
    found = self_reported_key(ALIAS, "db-7", "db-7.example", NamePolicy(own_method=method))
    assert found == (InstanceKey(own, 3306) if own else None)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.9", "localhost", "::1"])
def test_a_loopback_address_is_not_replaced_by_the_servers_hostname(host: str) -> None:
    key = InstanceKey(host, 3306)
    assert self_reported_key(key, "db-7", "", NamePolicy(own_method="@@hostname")) is None
    assert self_reported_key(key, "", "db-7", NamePolicy(own_method="@@report_host")) == OWN


def test_a_loopback_address_is_replaced_by_a_name_that_resolves_to_it() -> None:
    key, policy = InstanceKey("127.0.0.12", 3306), NamePolicy(own_method="@@hostname")
    assert self_reported_key(key, "db-7", "", policy, hostname_address="127.0.0.12") == OWN
    assert self_reported_key(key, "db-7", "", policy, hostname_address="127.0.0.1") is None


@pytest.mark.parametrize("own", ["", "db-alias", "DB-Alias", "a,b", "//db-7", "db-9.bad"])
def test_an_invalid_rejected_or_identical_reported_name_is_ignored(own: str) -> None:
    policy = NamePolicy(own_method="@@report_host", reject=r"[.]bad$")
    assert self_reported_key(ALIAS, "", own, policy) is None


def test_a_name_is_resolved_and_checked_again_when_it_has_expired() -> None:
    table = NameTable(NamePolicy(expiry_seconds=60))
    table.add_name(ALIAS, OWN, 0.0)
    assert (table.resolve(ALIAS), table.resolve(OWN)) == (OWN, OWN)
    assert table.names_to_check(59.0) == {}
    assert table.names_to_check(60.0) == {ALIAS: OWN}
    assert table.resolve(ALIAS) == OWN, "an expired name still resolves"
    table.defer_check(ALIAS, 99.0)
    assert table.names_to_check(60.0) == {}
    table.remove_name(ALIAS)
    assert table.resolve(ALIAS) == ALIAS


def test_chained_names_resolve_directly_to_the_instance() -> None:
    table, newest = NameTable(), InstanceKey("db-7.example", 3306)
    table.add_name(ALIAS, OWN, 0.0)
    table.add_name(OWN, newest, 0.0)
    assert (table.resolve(ALIAS), table.resolve(OWN)) == (newest, newest)
    assert table.names_of(newest) == (OWN, ALIAS)
    table.add_name(newest, OWN, 0.0)  # a cycle: the newer mapping wins
    assert (table.resolve(newest), table.resolve(OWN)) == (OWN, OWN)


@pytest.mark.parametrize("host", ["", "_", "//db-7", "a,b"])
def test_placeholder_and_detached_host_names_are_never_resolved(host: str) -> None:
    table = NameTable(NamePolicy(method="cname"))
    key = InstanceKey(host, 3306)
    assert table.resolve(key) == key
    assert table.is_resolved(key)
    assert table.names_to_look_up(0.0) == frozenset()


def test_a_name_is_looked_up_once_and_again_when_it_expires() -> None:
    table = NameTable(NamePolicy(method="cname", expiry_seconds=3600))
    assert not table.is_resolved(ALIAS)
    assert table.names_to_look_up(0.0) == {"db-alias"}
    table.resolved_name("db-alias", "db-7", 0.0)
    assert table.is_resolved(ALIAS)
    assert table.resolve(ALIAS) == OWN
    assert (table.names_to_look_up(3599.0), table.names_to_look_up(3600.0)) == (frozenset(), {"db-alias"})
    table.resolved_name("db-alias", None, 3600.0)
    assert table.resolve(ALIAS) == OWN, "a name server that is down takes no source away"
    assert table.names_to_look_up(3659.0) == frozenset()
    assert table.names_to_look_up(3660.0) == {"db-alias"}


def test_a_failed_or_rejected_lookup_resolves_to_the_name_itself_for_a_minute() -> None:
    table = NameTable(NamePolicy(method="ip", reject="^10[.]"))
    table.resolved_name("db-alias", None, 0.0)
    table.resolved_name("db-7", "10.0.0.7", 0.0)
    assert (table.resolve(ALIAS), table.resolve(OWN)) == (ALIAS, OWN)
    assert table.names_to_look_up(60.0) == {"db-alias", "db-7"}
    assert table.is_resolved(InstanceKey("10.0.0.9", 1)), "an address is not looked up"


def test_the_none_and_default_methods_look_up_no_names() -> None:
    for method in ("none", "default"):
        table = NameTable(NamePolicy(method=method))
        assert table.is_resolved(ALIAS)
        assert table.names_to_look_up(0.0) == frozenset()


def test_the_cache_lists_each_name_with_its_target_and_expiry() -> None:
    table = NameTable(NamePolicy(expiry_seconds=60))
    table.add_name(ALIAS, OWN, 5.0)
    shown = table.cache([OWN], 10.0)
    assert {host: (known.name, known.until) for host, known in shown.items()} == {
        "db-7": ("db-7", 70.0),
        "db-alias": ("db-7", 65.0),
    }
    assert list(shown) == ["db-7", "db-alias"]
    table.reset()
    assert list(table.cache([OWN], 10.0)) == ["db-7"]


def test_an_instances_names_include_those_found_by_dns_lookup() -> None:
    table = NameTable(NamePolicy(method="cname"))
    table.resolved_name("db-alias", "db-7", 0.0)
    assert table.names_of(OWN) == (ALIAS,)
    own = InstanceKey("db-7.example", 3306)
    table.add_name(OWN, own, 0.0)
    assert table.names_of(own) == (OWN, ALIAS)
    assert table.names_of(InstanceKey("db-7", 3307)) == (InstanceKey("db-alias", 3307),)


def test_a_restored_mapping_is_used_while_lookups_fail_and_is_rechecked_later() -> None:
    table = NameTable(NamePolicy(method="cname", expiry_seconds=3600))
    table.restore(ALIAS, OWN, 0.0)
    assert table.names_to_look_up(0.0) == {"db-alias"}
    table.resolved_name("db-alias", None, 0.0)
    assert table.resolve(ALIAS) == OWN
    assert table.names_to_check(1.0) == {}
    table.resolved_name("db-alias", "db-9", 60.0)
    assert table.names_to_check(60.0) == {ALIAS: OWN}, "it stands for something else by now: compare them"
    table.remove_name(ALIAS)
    assert table.resolve(ALIAS) == InstanceKey("db-9", 3306)


def test_a_claimed_name_resolves_only_after_it_has_been_verified() -> None:
    table = NameTable(NamePolicy(expiry_seconds=60))
    table.set_claims({ALIAS: OWN})
    assert table.resolve(ALIAS) == ALIAS
    assert table.names_to_check(0.0) == {ALIAS: OWN}
    table.defer_check(ALIAS, 60.0)
    assert table.names_to_check(59.0) == {}, "one of them did not answer"
    assert table.remove_name(ALIAS) is False
    assert table.names_to_check(99.0) == {}, "it leads elsewhere"
    table.set_claims({})
    table.set_claims({ALIAS: OWN})
    assert table.names_to_check(99.0) == {ALIAS: OWN}, "registered anew"
    table.add_name(ALIAS, OWN, 99.0)
    assert (table.resolve(ALIAS), table.names_of(OWN)) == (OWN, (ALIAS,))
    assert table.remove_name(ALIAS) is True, "the name had been verified"


def test_a_recheck_of_a_servers_names_respects_a_deferral() -> None:
    table = NameTable(NamePolicy())
    vip, db1 = InstanceKey("vip", 3306), InstanceKey("db1", 3306)
    table.add_name(vip, db1, now=0.0)
    assert table.names_to_check(10.0) == {}
    table.recheck_names_of(db1, 10.0)
    assert table.names_to_check(10.0) == {vip: db1}
    table.defer_check(vip, 70.0)
    table.recheck_names_of(db1, 11.0)
    assert table.names_to_check(11.0) == {}
    assert table.names_to_check(70.0) == {vip: db1}


def test_two_servers_stay_marked_as_distinct_until_the_mark_expires() -> None:
    table = NameTable(NamePolicy())
    first, second = InstanceKey("a", 3306), InstanceKey("b", 3306)
    table.mark_distinct(first, second, until=5.0)
    assert table.are_distinct(second, first, now=4.0)
    assert not table.are_distinct(first, second, now=5.0)


KEYS = st.sampled_from([InstanceKey(name, 3306) for name in "abcde"])


@given(st.lists(st.tuples(KEYS, KEYS)))
def test_any_sequence_of_mappings_resolves_consistently_in_both_directions(
    pairs: list[tuple[InstanceKey, InstanceKey]],
) -> None:
    table = NameTable(NamePolicy())
    for now, (endpoint, own) in enumerate(pairs):
        table.add_name(endpoint, own, float(now))
        assert endpoint == own or table.resolve(endpoint) == own
    for key in [InstanceKey(name, 3306) for name in "abcde"]:
        instance = table.resolve(key)
        assert table.resolve(instance) == instance, "no name leads to another name"
        assert key == instance or key in table.names_of(instance)
