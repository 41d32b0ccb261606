"""Finds the servers that HAProxy would not send writes to."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose
from services.model.instance import Instance

_LABEL = "not listed in HAProxy"


def routing_findings(master: Instance, servers: Iterable[Instance]) -> Iterator[Finding]:
    for server in (server for server in servers if server.is_unrouted and server.is_last_check_valid):
        key = server.key
        fix = f"add {key} to the writer listener of each HAProxy, and reload them"
        if key == master.key and not master.is_standby:
            reason = f"HAProxy's writer checks do not name the master {key}, so it routes no writes"
            yield Finding(AnalysisCode.UNROUTED_MASTER, key, reason, fix, label=_LABEL)
        elif key == master.key or _may_succeed(server, master):
            reason = f"HAProxy's writer checks do not name {key}, so writes would fail after its promotion"
            if key != master.key:
                fix += Prose(
                    "; if it must never be the master, have DetectPromotionRuleQuery return must_not, "
                    "or run ",
                    Command("register-candidate", key, "-R must_not"),
                    " from cron, as that expires",
                )
            yield Finding(AnalysisCode.UNROUTED_SUCCESSOR, key, reason, fix, label=_LABEL)


def _may_succeed(replica: Instance, master: Instance) -> bool:
    """Return False for the replicas that an operator has set up for another purpose."""
    is_special = replica.sql_delay_seconds or replica.has_replication_filters or not replica.log_bin_enabled
    is_unwanted = replica.promotion_rule == "must_not" or replica.is_retired
    return replica.master_key == master.key and not is_special and not is_unwanted
