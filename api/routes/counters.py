"""``/debug/metrics``: those of orchestrator's counters and gauges that mean something here, as JSON."""

from __future__ import annotations

import contextlib

from starlette.responses import Response

from api.replies import bare
from api.routes.call import ToCall
from api.routes.routing import reading_router, route
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.records.recoveries import OPERATION
from services.monitoring.measuring.totals import FAILED, SUCCEEDED, Totals
from services.store.errors import StoreError

__all__ = ["reads"]

reads = reading_router()

_FAILURES = {
    "dead_master": "DeadMaster",
    "dead_co_master": "DeadCoMaster",
    "dead_intermediate_master": "DeadIntermediateMaster",
    "dead_replication_group_member": "DeadReplicationGroupMember",
}
"""With what their codes begin."""


@route(reads, "debug/metrics")
async def counters(call: ToCall) -> Response:
    status, totals, servers = call.node.status(), call.node.measured.totals, call.topology.instances.values()
    polls = totals.polls.total()
    found = {
        "discoveries.attempt": polls,
        "discoveries.fail": polls - totals.polls[CheckOutcome.OK.value],
        "discoveries.dead_instances": sum(not one.is_last_check_valid for one in servers),
        "discoveries.recent_count": sum(one.is_up_to_date for one in servers),
        "instance.access_denied": totals.polls[CheckOutcome.DENIED.value],
        "instance.read_topology": polls,
        "elect.is_elected": int(status.is_leader),
        "health.is_healthy": int(status.healthy),
        "raft.is_healthy": int(status.raft is not None and status.raft.is_part_of_quorum),
        "raft.is_leader": int(status.is_leader),
    }
    for name, code in _FAILURES.items():
        succeeded, failed = (_ended(totals, code, result) for result in (SUCCEEDED, FAILED))
        counts = {"start": succeeded + failed, "success": succeeded, "fail": failed}
        found |= {f"recover.{name}.{what}": count for what, count in counts.items()}
    with contextlib.suppress(StoreError):
        holding = await call.node.store.recoveries.holding(utc_now())
        found["recover.pending"] = sum(one.is_running and one.recovery_type != OPERATION for one in holding)
    return bare(found)


def _ended(totals: Totals, code: str, result: str) -> int:
    return sum(
        count for (kind, how), count in totals.recoveries.items() if kind.startswith(code) and how == result
    )
