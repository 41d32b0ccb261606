"""Finds the servers whose host also runs a node that orchestray cannot do without."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from services.model.instance import Instance
from services.model.plurals import name_list
from services.planning.failover.survival import OutagePrediction, Outcome

SEPARATE_HOST = "run the node on a host of its own, or run three raft nodes"


def servers_on_host(servers: Sequence[Instance], hostname: str) -> tuple[Instance, ...]:
    """Return the servers that certainly run on the host.

    A name that all servers report proves nothing, and in a sandbox no loss of a host can be survived anyway.
    """
    name = hostname.lower()
    if not name or name.partition(".")[0] == "localhost":
        return ()
    local = tuple(server for server in servers if server.reported_hostname.lower() == name)
    is_distinct = any(server.reported_hostname.lower() not in ("", name) for server in servers)
    return local if is_distinct else ()


def without_node(case: OutagePrediction, local: Sequence[Instance]) -> OutagePrediction:
    """Return the prediction, given that the node is lost with any of the ``local`` servers."""
    lost = [
        server.key
        for server in local
        if case.lost == (str(server.key) if case.kind == "server" else server.data_center)
    ]
    if not lost or not (case.outcome is Outcome.FAILOVER or case.relies_on_policy):
        return case
    effect = "no failover follows" if case.outcome is Outcome.FAILOVER else "commits wait"
    detail = f"orchestray runs on the same host as {name_list(lost)}, so {effect} if that host is lost"
    return replace(case, outcome=Outcome.NEEDS_HUMAN, detail=detail, fix=SEPARATE_HOST)
