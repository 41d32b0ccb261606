"""A takeover in a replication group is refused beforehand if the group would refuse it."""

from dataclasses import replace

from services.model.keys import NO_KEY
from services.planning.eligibility import PromotionPolicy
from services.planning.operations.group_takeover import plan_group_takeover
from services.planning.plan import Refusal
from tests.unit.planning.builders import key, master


def group(**versions):
    """Return the online members of a group. The first one is the primary."""
    return [
        replace(
            master(),
            key=key(name),
            version=version,
            replication_group_name="g",
            replication_group_is_single_primary=True,
            replication_group_member_state="ONLINE",
            replication_group_members=tuple(key(other) for other in versions if other != name),
        )
        for name, version in versions.items()
    ]


def plan(members, designated=NO_KEY):
    return plan_group_takeover(members[0], members, PromotionPolicy(), designated, may_choose=True)


def test_only_a_member_with_the_lowest_version_takes_over():
    members = group(p="8.0.33", a="8.0.40", b="8.0.33-log")
    assert plan(members).successor == key("b")
    refusal = plan(members, key("a"))
    assert isinstance(refusal, Refusal) and "8.0.40" in str(refusal)


def test_the_last_member_of_an_old_version_cannot_hand_over():
    assert "upgrade" in str(plan(group(p="8.0.40", a="8.4.2", b="8.4.2")))


def test_the_patch_version_does_not_count_beside_a_member_older_than_8_0_17():
    assert plan(group(p="8.0.16", a="8.0.33", b="8.0.16"), key("a")).successor == key("a")


def test_the_version_of_an_expelled_member_does_not_count():
    _, expelled = group(p="8.4.2", old="8.0.33")
    assert plan([*group(p="8.4.2", a="8.4.2"), expelled], key("a")).successor == key("a")
