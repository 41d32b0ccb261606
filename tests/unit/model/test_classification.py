"""Deriving a server's location and promotion rule from queries and from its host name."""

from __future__ import annotations

from services.model.classification import ClassificationPolicy, apply_classification
from services.model.instance import Instance
from services.model.keys import InstanceKey

SERVER = Instance(key=InstanceKey("db-7.east.example.com", 3306))
BY_NAME = ClassificationPolicy(
    data_center=r"[.]([^.]+)[.]example[.]com", region=r"^db-(\d)", physical_environment="(staging)?$"
)


def test_a_pattern_takes_the_first_group_from_the_host_name() -> None:
    found = apply_classification(SERVER, BY_NAME)
    assert (found.data_center, found.region, found.physical_environment) == ("east", "7", "")


def test_a_host_name_that_matches_no_pattern_has_no_data_center() -> None:
    assert apply_classification(Instance(key=InstanceKey("10.0.0.1", 3306)), BY_NAME).data_center == ""


def test_a_query_result_overrides_the_pattern() -> None:
    policy = ClassificationPolicy(data_center=BY_NAME.data_center, queried=frozenset({"data_center"}))
    assert apply_classification(SERVER, policy).data_center == "east", "no query result yet"
    queried_server = Instance(key=SERVER.key, data_center="west")
    assert apply_classification(queried_server, policy) is queried_server


def test_a_data_center_is_cleared_when_no_pattern_or_query_supplies_it() -> None:
    assert (
        apply_classification(Instance(key=SERVER.key, data_center="west"), ClassificationPolicy()).data_center
        == ""
    )


def test_a_queried_promotion_rule_makes_a_server_a_candidate() -> None:
    policy = ClassificationPolicy(queried=frozenset({"detected_promotion_rule"}))
    queried_server = apply_classification(Instance(key=SERVER.key, detected_promotion_rule="prefer"), policy)
    assert (queried_server.promotion_rule, queried_server.is_candidate) == ("prefer", True)
