"""Location and promotion rule of a server, by queries and by its host name."""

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


def test_what_matches_nothing_stands_nowhere() -> None:
    assert apply_classification(Instance(key=InstanceKey("10.0.0.1", 3306)), BY_NAME).data_center == ""


def test_what_a_query_returned_goes_before_the_pattern_and_stays() -> None:
    asked = ClassificationPolicy(data_center=BY_NAME.data_center, queried=frozenset({"data_center"}))
    assert apply_classification(SERVER, asked).data_center == "east", "nothing told yet"
    told = Instance(key=SERVER.key, data_center="west")
    assert apply_classification(told, asked) is told


def test_a_place_that_nothing_tells_any_more_is_forgotten() -> None:
    assert (
        apply_classification(Instance(key=SERVER.key, data_center="west"), ClassificationPolicy()).data_center
        == ""
    )


def test_a_rule_that_a_query_returned_makes_a_candidate() -> None:
    policy = ClassificationPolicy(queried=frozenset({"detected_promotion_rule"}))
    told = apply_classification(Instance(key=SERVER.key, detected_promotion_rule="prefer"), policy)
    assert (told.promotion_rule, told.is_candidate) == ("prefer", True)
