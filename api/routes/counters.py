"""``/debug/metrics`` returns, as JSON, the orchestrator counters and gauges that apply to orchestray."""

from __future__ import annotations

import contextlib

from starlette.responses import Response

from api.replies import json_reply
from api.routes.call import ToCall
from api.routes.routing import read_router, route
from services.host.times import utc_now
from services.model.instance import CheckOutcome
from services.model.records.recoveries import OPERATION
from services.monitoring.measuring.totals import FAILED, SUCCEEDED, Totals
from services.store.errors import StoreError

reads = read_router()

_FAILURES = {
    "dead_master": "DeadMaster",
    "dead_co_master": "DeadCoMaster",
    "dead_intermediate_master": "DeadIntermediateMaster",
    "dead_replication_group_member": "DeadReplicationGroupMember",
}
"""Maps each counter name to the prefix of the analysis codes that it counts."""


@route(reads, "debug/metrics")
async def counters(call: ToCall) -> Response:
    status, totals, servers = call.node.status(), call.node.measured.totals, call.topology.instances.values()
    polls = totals.polls.total()
    values = {
        "discoveries.attempt": polls,
        "discoveries.fail": polls - totals.polls[CheckOutcome.OK.value],
        "discoveries.dead_instances": sum(not server.is_last_check_valid for server in servers),
        "discoveries.recent_count": sum(server.is_up_to_date for server in servers),
        "instance.access_denied": totals.polls[CheckOutcome.DENIED.value],
        "instance.read_topology": polls,
        "elect.is_elected": int(status.is_leader),
        "health.is_healthy": int(status.healthy),
        "raft.is_healthy": int(status.raft is not None and status.raft.is_part_of_quorum),
        "raft.is_leader": int(status.is_leader),
    }
    for name, code in _FAILURES.items():
        succeeded, failed = (_count_recoveries(totals, code, result) for result in (SUCCEEDED, FAILED))
        counts = {"start": succeeded + failed, "success": succeeded, "fail": failed}
        values |= {f"recover.{name}.{suffix}": count for suffix, count in counts.items()}
    with contextlib.suppress(StoreError):
        holding = await call.node.store.recoveries.holding(utc_now())
        values["recover.pending"] = sum(row.is_running and row.recovery_type != OPERATION for row in holding)
    return json_reply(values)


def _count_recoveries(totals: Totals, code: str, result: str) -> int:
    return sum(
        n for (kind, outcome), n in totals.recoveries.items() if kind.startswith(code) and outcome == result
    )
