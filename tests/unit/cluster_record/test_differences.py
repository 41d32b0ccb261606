"""What the view of a cluster record reports as different from it."""

import pytest

from services.model.instance import ThreadState
from services.views.cluster_records import summarize_member, view_record
from tests.unit.planning.builders import key
from tests.unit.planning.recorded_site import BOOTED, DETACHED, OTHER_UUID, Site


def view_of(site):
    return view_record(site.topology.cluster_of(key("m")), site.topology)


def differences(site):
    return "\n".join(difference.text for difference in view_of(site).differences)


def test_a_replica_that_was_polled_after_the_master_is_no_difference():
    site = Site()
    site.set("a", "m:1-9")
    assert (differences(site), view_of(site).objections) == ("", ())


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"read_only": False}, "is writable, but"),
        (DETACHED, "it has no source"),
        ({"server_uuid": OTHER_UUID}, f"has the server_uuid {OTHER_UUID}"),
        ({"executed": "m:1-5 a:1"}, "neither on"),
    ],
)
def test_a_change_to_a_member_while_the_master_is_down_is_a_difference(change, words):
    site = Site()
    site.kill("m")
    site.set("a", **change)
    assert words in differences(site)
    assert f"{key('m')} is unreachable" in differences(site)


def test_a_change_beside_a_writable_master_becomes_the_baseline():
    site = Site()
    site.set("a", read_only=False, **DETACHED)
    site.wait(1)
    assert differences(site) == f"{key('a')} is outside the tree of {key('m')}: it has no source"
    assert summarize_member(view_of(site).record.member(key("a"))) == "detached, writable"


def test_a_stopped_replica_is_a_difference():
    site = Site()
    site.set("a", applier_state=ThreadState.STOPPED)
    assert "does not replicate" in differences(site)


def test_a_restored_master_is_shown_with_the_objection_of_the_write_gate():
    site = Site()
    site.set("m", "m:1-2", **BOOTED)
    assert "has lost data" in differences(site)
    assert "set-writeable" in view_of(site).objections[0].fix
