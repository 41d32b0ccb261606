"""Which servers count as unrouted, given the times of HAProxy's writer checks."""

from types import SimpleNamespace

import pytest

from services.integrations.proxies.writer_checks import WriterChecks
from tests.unit.planning.builders import key

M, A, B = map(key, "mab")
CLUSTER = SimpleNamespace(id="c", is_fragment=False, instance_keys=(M, A, B), master_key=M)
TOPOLOGY = SimpleNamespace(clusters=[CLUSTER])


def run(checks, servers, times, stagger=0.0):
    """Send rounds of checks, and return every server that was unrouted after any of them."""
    found = set()
    for now in times:
        for number, server in enumerate(servers):
            checks.note(CLUSTER, server, "10.0.0.1", now + number * stagger)
            found |= checks.unrouted(TOPOLOGY, now + number * stagger)
    return found


def test_a_server_is_unrouted_after_ten_seconds_of_checks_and_only_while_they_arrive():
    checks = WriterChecks()
    assert not checks.unrouted(TOPOLOGY, 100)
    assert not run(checks, (M, A), range(100, 110))
    assert run(checks, (M, A), [110]) == {B}
    assert checks.unrouted(TOPOLOGY, 119) == {B} and not checks.unrouted(TOPOLOGY, 121)


def test_adding_and_removing_a_server_in_haproxy_is_noticed():
    checks = WriterChecks()
    run(checks, (M, A), range(100, 120))
    assert not run(checks, (B, M), range(120, 129))
    assert run(checks, (B, M), [130]) == {A}


@pytest.mark.parametrize("interval", [2, 12, 30, 60])
def test_slow_and_staggered_checks_and_an_outage_of_the_proxy_raise_nothing(interval):
    checks = WriterChecks()
    for start in (1000, 1000 + 11 * interval + 30, 5000):
        assert not run(checks, (M, A, B), range(start, start + 10 * interval, interval), interval / 3)
    assert run(checks, (M, A), range(6000, 6000 + 6 * interval, interval), interval / 3) == {B}


def reports(checks, times, *addresses):
    for now in times:
        for address in addresses:
            checks.note(CLUSTER, M, address, now)
        report = checks.report(TOPOLOGY, now)
    return report


def test_a_proxy_is_heard_until_ten_seconds_after_its_last_check():
    checks = WriterChecks()
    report = reports(checks, range(100, 103), "a", "b")
    assert report.heard == {"c": {"a": M, "b": M}} and len(report.brief) == 2 and not report.is_complete
    report = reports(checks, range(103, 113), "a")
    assert report.heard == {"c": {"a": M, "b": M}} and report.brief == {("c", "b")} and report.is_complete
    assert reports(checks, [113], "a").heard == {"c": {"a": M}}


def test_an_agent_that_was_stalled_calls_no_proxy_silent():
    checks = WriterChecks()
    assert reports(checks, range(100, 120), "a").is_complete
    assert not reports(checks, [140]).is_complete
