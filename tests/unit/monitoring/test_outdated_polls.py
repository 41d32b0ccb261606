"""Reports that arrive late neither undo a promotion nor raise findings."""

from dataclasses import replace

import pytest

from services.analysis import AnalysisCode, AnalysisPolicy
from services.analysis.catalog import Consequence
from services.analysis.families import families_of
from services.analysis.verdict import judge
from services.model.cluster import ClusterIdentity
from services.model.instance import CheckOutcome, Observation, ThreadState
from services.model.poll_reports import DeltaReport
from services.monitoring.transport.report_delays import ReportDelays, with_delay
from tests.unit.planning.builders import key
from tests.unit.planning.recorded_site import Site


def report_late(site, name, seconds, **facts):
    site.now += 1
    instance = replace(site.servers[name], **facts)
    seen = Observation(key=key(name), outcome=CheckOutcome.OK, instance=instance, age_seconds=seconds + 1)
    site.inventory.observe([seen], now=site.now, utc="2026-11-23T08:00:00Z")


def analysis_codes(site):
    return [finding.analysis for finding in site.inventory.analysis(site.now)]


def test_a_poll_from_before_a_promotion_does_not_make_the_successor_a_replica_again():
    site = Site()
    site.kill("m")
    site.inventory.promoted(key("a"), key("m"))
    site.identify("a", "m")
    site.inventory.master_replaced(key("m"), key("a"), site.now)
    report_late(site, "a", 0.5)
    assert not site["a"].is_replica and not site["a"].read_only


@pytest.mark.parametrize("is_co_master", [False, True])
def test_an_analysis_from_before_a_promotion_does_not_leave_the_cluster_without_a_master(is_co_master):
    """A gateway can receive the new topology before the next analysis."""
    site = Site("a")
    if is_co_master:
        site.set("m", master_key=key("a"), receiver_state=ThreadState.RUNNING)
    site.servers["a"] = replace(site.servers["a"], receiver_state=ThreadState.OTHER, last_io_errno=2003)
    site.kill("m")
    entries = {key("m"): site.finding()}

    def consequences():
        (family,) = families_of(site.topology)
        found = judge(family, site.topology, entries, AnalysisPolicy()).troubles
        return [finding.consequence for finding in found]

    assert Consequence.NO_MASTER in consequences()
    site.inventory.promoted(key("a"), key("m"))
    site.inventory.set_identities(
        [ClusterIdentity(id="m", master_key=key("a"), deposed=frozenset([key("m")]))]
    )
    assert Consequence.NO_MASTER not in consequences()


def test_a_poll_during_a_change_raises_a_finding_only_if_a_later_poll_confirms_it():
    site = Site("a")
    site.now += 1
    site.inventory.changed([key("a")], site.now)
    report_late(site, "a", 0.5, receiver_state=ThreadState.STOPPED)
    assert analysis_codes(site) == []
    site.set("a", receiver_state=ThreadState.STOPPED)
    assert analysis_codes(site) == [AnalysisCode.MASTER_SINGLE_REPLICA_NOT_REPLICATING]


def test_a_change_does_not_hide_a_finding_that_was_already_there():
    site = Site("a")
    site.set("a", receiver_state=ThreadState.STOPPED)
    site.inventory.changed([key("a"), key("m")], site.now + 1)
    report_late(site, "m", 0.5, executed_gtid_set="")
    assert analysis_codes(site) == [AnalysisCode.MASTER_SINGLE_REPLICA_NOT_REPLICATING]


def test_an_unreachable_replica_does_not_hold_back_the_finding_of_a_dead_master():
    site = Site()
    site.kill("b")
    site.inventory.changed([key("b")], site.now + 100)
    site.servers["a"] = replace(site.servers["a"], receiver_state=ThreadState.OTHER, last_io_errno=2003)
    site.kill("m")
    assert site.finding().actionable


def reported_age(delays, sent_at, now, host="worker"):
    reports = [(key("a"), DeltaReport(1, 1, 0.0, 0.0, 0, None))]
    return with_delay(reports, delays.delay("probe", host, sent_at=sent_at, now=now))[0][1].age_seconds


def test_a_reports_delay_is_added_to_its_age_despite_a_clock_offset():
    delays = ReportDelays()
    assert reported_age(delays, 7000.0, 100.0) == 0
    assert reported_age(delays, 7001.0, 103.0) == pytest.approx(2.0, abs=0.01)
    assert reported_age(delays, 7004.0, 104.0) == 0


def test_a_slower_clock_or_another_host_does_not_look_like_a_delay():
    delays = ReportDelays()
    assert not any(reported_age(delays, second * 0.9995, second) for second in range(0, 100_000, 5))
    assert reported_age(delays, 3.0, 100_000.0, host="head") == 0


def test_the_error_after_a_clock_has_stood_still_is_limited_by_the_previous_report():
    delays = ReportDelays()
    reported_age(delays, 10.0, 10.0)
    reported_age(delays, 11.0, 611.0)
    assert reported_age(delays, 11.1, 611.1) <= 0.11
