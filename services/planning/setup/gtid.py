"""The steps that switch a running cluster to GTID replication."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.model.gtid import GtidSet
from services.model.instance import Instance
from services.model.rejoin_state import needs_purged_logs
from services.planning.setup import costs
from services.planning.setup.model import Action, Need, ServerSetup, SetupStep

_MODES = ("OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE", "ON")


def gtid_steps(master: ServerSetup, replicas: Sequence[ServerSetup]) -> Iterator[SetupStep]:
    if not master.instance.is_mariadb:
        yield from _consistency_steps(master, replicas)
        yield from _mode_steps(master, replicas)
    for replica in replicas:
        if replica.instance.uses_gtid:
            continue
        if _lacks_history(replica.instance, master.instance):
            text = "its GTID set lacks old transactions: set gtid_purged, or copy the master, and check again"
            yield SetupStep(Action.MANUAL, text, (replica.instance.key,))
        else:
            option = {"USE_GTID": "slave_pos"} if replica.instance.is_mariadb else {"AUTO_POSITION": "1"}
            statements = replica.while_stopped([replica.change_source(**option)])
            yield from replica.sql("replicate by GTID", statements, costs.GTID_POSITION)


def _consistency_steps(master: ServerSetup, replicas: Sequence[ServerSetup]) -> Iterator[SetupStep]:
    name = "enforce_gtid_consistency"
    if master.variables[name] != "ON":
        text = "log the statements that GTIDs do not allow"
        yield from master.sql(text, master.changes({name: "WARN"}), costs.GTID_WARNINGS)
        text = "let the usual workload run, and correct what the error log says violates GTID consistency"
        yield SetupStep(Action.MANUAL, text, (master.instance.key,), need=Need.GTID_WORKLOAD)
        yield from master.sql("refuse such statements", master.changes({name: "ON"}), costs.GTID_CONSISTENCY)
        yield from (replica.await_replication() for replica in replicas)
    for replica in replicas:
        text = "refuse the statements that GTIDs do not allow"
        yield from replica.sql(text, replica.changes({name: "ON"}), costs.GTID_CONSISTENCY)


def _mode_steps(master: ServerSetup, replicas: Sequence[ServerSetup]) -> Iterator[SetupStep]:
    """Raise gtid_mode one level at a time, each on all servers before the next."""
    for level, mode in enumerate(_MODES):
        behind = [one for one in (master, *replicas) if _MODES.index(one.variables["gtid_mode"]) < level]
        if behind and mode == "ON":
            yield master.await_status("ongoing_anonymous_transaction_count", "0")
            yield from (replica.await_replication() for replica in replicas)
        for server in behind:
            text = "raise gtid_mode, also on any replica that is not listed here"
            yield from server.sql(
                text, [server.set_sql("gtid_mode", mode)], costs.GTID_MODE, Need.ALL_REPLICAS
            )


def _lacks_history(replica: Instance, master: Instance) -> bool:
    """Detect a copy that was loaded without its GTID set, which would fetch all transactions again."""
    if replica.is_mariadb:
        return False
    missing = GtidSet.parse(master.executed_gtid_set) - GtidSet.parse(replica.executed_gtid_set)
    firsts = GtidSet.parse(",".join(f"{uuid}:1" for uuid, _tag in missing.sources()))
    return bool(missing & firsts) or needs_purged_logs(replica, master)
