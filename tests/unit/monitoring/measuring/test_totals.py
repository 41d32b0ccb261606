from __future__ import annotations

from services.model.keys import InstanceKey
from services.monitoring.measuring.samples import Samples
from services.monitoring.measuring.totals import Histogram

KEY = InstanceKey("a", 3306)


def test_a_value_counts_in_the_bucket_that_it_fits() -> None:
    times = Histogram((0.1, 1.0))
    for value in (0.05, 0.1, 0.5, 7.0):
        times.add(value)
    assert (times.counts, times.sum) == ([2, 1, 1], 7.65)


def test_totals_include_the_samples_of_a_lost_push() -> None:
    topology, gateway = Samples(), Samples()
    topology.check(KEY, 0.1, "", outcome="ok")
    topology.take()  # these samples are lost in a failed push
    topology.check(KEY, 0.1, "x", outcome="silent")
    gateway.extend(topology.take())
    assert len(gateway.checks) == 1
    assert gateway.totals.polls == {"ok": 1, "silent": 1}
