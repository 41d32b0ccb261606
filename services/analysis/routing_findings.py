"""Finds the servers that HAProxy would not send writes to, and the proxies that no longer follow."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose
from services.model.instance import Instance
from services.model.plurals import name_list
from services.model.records.proxies import PROXY_FIX, describe_silence

_LABEL = "not listed in HAProxy"


def routing_findings(master: Instance, servers: Iterable[Instance]) -> Iterator[Finding]:
    yield from _proxy_findings(master)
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


def _proxy_findings(master: Instance) -> Iterator[Finding]:
    stranded = [proxy for proxy in master.silent_proxies if proxy.is_needed and proxy.writer != master.key]
    if stranded:
        writers = name_list(sorted({proxy.writer for proxy in stranded}))
        reason = f"{describe_silence(stranded)}, so writes from there still go to the former master {writers}"
        yield Finding(AnalysisCode.STRANDED_PROXY, master.key, reason, PROXY_FIX, label="a proxy is stranded")
    if silent := [proxy for proxy in master.silent_proxies if proxy not in stranded]:
        reason = f"{describe_silence(silent)}, so clients there would not follow a change of master"
        ending = (
            'if no proxy is in use any more, set "RequireFollowingProxies": false'
            if any(proxy.is_needed for proxy in silent)
            else "if the host is gone for good, this ends within 15 minutes"
        )
        yield Finding(
            AnalysisCode.SILENT_PROXY, master.key, reason, f"{PROXY_FIX}; {ending}", label="a proxy is silent"
        )


def _may_succeed(replica: Instance, master: Instance) -> bool:
    """Return False for the replicas that an operator has set up for another purpose."""
    is_special = replica.sql_delay_seconds or replica.has_replication_filters or not replica.log_bin_enabled
    is_unwanted = replica.promotion_rule == "must_not" or replica.is_retired
    return replica.master_key == master.key and not is_special and not is_unwanted
