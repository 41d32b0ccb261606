"""``orchestray check``: reports whether a failover would work. It starts no node and changes nothing."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from api.cli.check_report import build_report
from api.cli.client.endpoint import PACKAGED_CONFIG
from services.config import DEFAULT_LOCATIONS
from services.model.advice import commands_of
from services.model.escaping import one_line
from services.planning.setup.model import Action
from services.views.words import pluralize

_SQL_ACTIONS = (Action.SQL, Action.AWAIT_VALUE, Action.AWAIT_REPLICATION)


def run(words: Sequence[str]) -> int:
    """Print the report. Return 0 if there are no problems and 1 otherwise; a usage error exits with 2."""
    parser = argparse.ArgumentParser(
        prog="orchestray check",
        description="Read the servers and report whether a failover would work. Nothing is changed.",
        epilog="Example: orchestray check --config orchestray.conf.json db1:3306",
    )
    parser.add_argument("--config", action="append", metavar="FILE", help="configuration file (JSON)")
    parser.add_argument("--json", action="store_true", help="print the report as JSON")
    parser.add_argument(
        "--strict", action="store_true", help="also exit with 1 for a weak security setting or a missing hook"
    )
    parser.add_argument(
        "--manual-semi-sync",
        action="store_true",
        help="plan semi-sync in the option files, instead of the recommended DurabilityPolicy",
    )
    parser.add_argument("--no-servers", action="store_true", help="check only the configuration")
    parser.add_argument("servers", nargs="*", metavar="HOST:PORT", help="seeds to add to DiscoverySeeds")
    args = parser.parse_args(words)
    is_packaged = os.access(PACKAGED_CONFIG, os.R_OK) and not any(map(os.path.exists, DEFAULT_LOCATIONS))
    files = args.config or ([str(PACKAGED_CONFIG)] if is_packaged else None)
    report = build_report(files, None if args.no_servers else args.servers, is_manual=args.manual_semi_sync)
    sys.stdout.write(
        f"{json.dumps(report, indent=2)}\n"
        if args.json
        else "\n".join([*map(one_line, _as_text(report)), ""])
    )
    return (
        1
        if report["CountProblems"] or (args.strict and (report["Security"] or report["MissingHooks"]))
        else 0
    )


def _as_text(report: dict[str, Any]) -> Iterator[str]:
    yield from (f"error: {text}" for text in report["Errors"])
    reviewed = {weakness["Warning"] for weakness in report["Security"]}
    yield from (f"warning: {text}" for text in report["Warnings"] if text not in reviewed)
    yield from (f"warning: {text}" for text in report["MissingHooks"])
    yield from _security_lines(report)
    for cluster in report["Clusters"]:
        name, alias = cluster["ClusterName"], cluster["ClusterAlias"]
        title = name if alias == name else f"{alias} ({name})"
        yield f"{title}, {pluralize(cluster['CountInstances'], 'server')}"
        yield f"  if the master died: {cluster['Summary']}"
        has_fixes = any(not step["IsOptional"] for step in cluster["Plan"])
        for problem in cluster["Problems"]:
            yield f"  problem: {problem['Message']}"
            is_planned = problem["IsPlanned"] and (has_fixes or cluster["PlanLimit"])
            yield from (f"    fix: {fix}" for fix in (["see the plan"] if is_planned else problem["Fixes"]))
        yield from (f"  restart due: {text}" for text in filter(None, [cluster["DueRestart"]]))
        yield from (f"  note: {note}" for note in cluster["Notes"])
        yield from _plan_lines(cluster)
        yield ""
    count = report["CountProblems"]
    is_due = any(cluster["DueRestart"] for cluster in report["Clusters"])
    ending = ", but a restart is still due." if is_due else "."
    yield f"{pluralize(count, 'problem')}." if count else f"No problems{ending}"
    if any(
        commands_of(fix)
        for cluster in report["Clusters"]
        for row in cluster["Problems"]
        for fix in row["Fixes"]
    ):
        yield "Commands with -c need a running node."
    if report["Clusters"]:
        yield "Registered downtimes and promotion rules are not included: a running node's outlook has them."


def _security_lines(report: dict[str, Any]) -> Iterator[str]:
    if found := report["Security"]:
        yield f"security: {pluralize(len(found), 'weak setting')}; only --strict fails for that"
        for weakness in found:
            yield f"  {weakness['Message']}"
            yield f"    set: {weakness['Fix']}"
        yield ""
    elif report["Clusters"]:
        yield from ("security: no weak settings", "")


def _plan_lines(cluster: dict[str, Any]) -> Iterator[str]:
    if cluster["Plan"]:
        optional = "" if cluster["Problems"] else "optional; "
        yield f"  plan: {optional}follow it in this order, as an administrator, one server at a time"
    yield from step_lines(cluster["Plan"])
    if cluster["PlanLimit"] and any(problem["IsPlanned"] for problem in cluster["Problems"]):
        yield f"  plan: none for the settings (docs/start/servers.md) while {cluster['PlanLimit']}"


def step_lines(steps: Iterable[dict[str, Any]]) -> Iterator[str]:
    stated = {""}
    for number, step in enumerate(steps, 1):
        where = f"on {', '.join(step['Servers'])}: " if step["Servers"] else ""
        yield f"    {number}. {where}{step['Text']}{' (optional)' if step['IsOptional'] else ''}"
        end = ";" if Action(step["Action"]) in _SQL_ACTIONS else ""
        yield from (f"         {line}{end}" for line in step["Lines"])
        if step["Cost"] not in stated:
            stated.add(step["Cost"])
            yield f"       cost: {step['Cost']}"
