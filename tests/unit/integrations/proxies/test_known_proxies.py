"""Which silent proxies count, and what follows from them."""

from services.analysis.codes import AnalysisCode
from services.analysis.routing_findings import routing_findings
from services.model.records.proxies import KnownProxy, with_checks, with_needs
from services.planning.operations.takeover import TakeoverPolicy, plan_takeover
from services.planning.plan import Plan
from tests.unit.planning.builders import healthy_replica, key, master, replica

M, A = key("m"), key("a")
HEARD, SILENT = KnownProxy("1", M), KnownProxy("2", M, silent_since=100)
NEEDED = KnownProxy("2", M, silent_since=100, is_needed=True)


def test_a_brief_check_adds_no_proxy_but_ends_a_silence():
    assert with_checks([SILENT], {"2": A, "3": A}, {"2", "3"}, 200) == [KnownProxy("2", A)]


def test_a_new_leader_keeps_what_is_known_until_it_has_listened_for_long_enough():
    assert with_checks([HEARD, NEEDED], {}, (), None) == [HEARD, NEEDED]
    assert with_checks([HEARD, NEEDED], {}, (), 200) == [KnownProxy("1", M, 200), NEEDED]


def test_a_silent_proxy_is_needed_if_it_is_the_last_or_has_clients_and_otherwise_expires():
    assert with_needs([SILENT], (), 9999, is_required=True) == (NEEDED,)
    assert with_needs([HEARD, SILENT], {"2"}, 9999, is_required=True) == (HEARD, NEEDED)
    assert with_needs([HEARD, NEEDED], (), 999, is_required=True) == (HEARD, SILENT)
    assert with_needs([HEARD, NEEDED], (), 1000, is_required=True) == (HEARD,)
    assert with_needs([NEEDED], {"2"}, 1000, is_required=False) == ()


def test_only_a_needed_proxy_on_a_former_master_is_critical():
    def codes(name, *proxies):
        server = (
            master(silent_proxies=proxies) if name == "m" else replica(name, "m:1-6", silent_proxies=proxies)
        )
        return [finding.code for finding in routing_findings(server, ())]

    assert codes("m", NEEDED) == codes("a", SILENT) == [AnalysisCode.SILENT_PROXY]
    assert codes("a", NEEDED) == [AnalysisCode.STRANDED_PROXY]


def test_only_a_needed_proxy_refuses_a_takeover_that_is_not_forced():
    def plan(proxy, **policy):
        old = master(silent_proxies=(proxy,))
        return plan_takeover(old, (old, healthy_replica("a")), TakeoverPolicy(**policy))

    assert "stopped asking the leader" in str(plan(NEEDED))
    assert isinstance(plan(SILENT), Plan) and isinstance(plan(NEEDED, accepts_loss=True), Plan)
