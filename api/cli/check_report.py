"""Builds the report that ``orchestray check`` prints, and with which ``orchestray setup`` ends."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from api.wire.rehearsals import cluster_outlook_to_wire
from services.analysis import AnalysisCode
from services.config import ConfigurationError, LoadedConfiguration, Settings, load, settings_for
from services.inspection.memory_survey import memory_notes
from services.inspection.pool_survey import pool_problems
from services.inspection.proxy_survey import proxy_problems
from services.inspection.rewind_survey import rewind_notes
from services.inspection.setup_survey import SetupPlan, read_setup_plan
from services.inspection.survey import survey
from services.model.advice import Advice
from services.model.advice_kinds import AdviceKind
from services.model.cluster import Cluster
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.monitoring.inventory import Inventory
from services.mysql.catalog import read_catalog
from services.mysql.clients.exempt_accounts import ExemptAccounts, read_exempt_accounts
from services.mysql.connection import Connection
from services.mysql.dialect import dialect_for
from services.mysql.errors import MySQLError
from services.node.missing_hooks import missing_hooks
from services.node.security_review import Weakness, review_security
from services.node.startup_checks import refuse_changed_driver, refuse_unsupported
from services.node.verdicts import survey_verdict
from services.planning.rejoin.copy_checks import SHOW_TABLES_GRANT
from services.planning.setup.model import SetupStep
from services.policies.polling import login
from services.recovery.failover.outlook import (
    Outlook,
    RecoveryBlockers,
    build_outlook,
    simulate_master_failure,
)
from services.views.readiness import issue, readiness_issues, readiness_notes

_READ_SECONDS = 5.0
_NO_SEEDS = 'no servers to check: set "DiscoverySeeds": ["db1:3306"], or pass a server on the command line'


def build_report(
    files: list[str] | None, servers: Sequence[str] | None, *, is_manual: bool
) -> dict[str, Any]:
    """With None for ``servers``, none is read."""
    errors, warnings, clusters = list[str](), list[str](), list[dict[str, Any]]()
    security, hooks = list[dict[str, str]](), list[str]()
    try:
        loaded = load([Path(file) for file in files] if files else None)
        settings, warnings = loaded.settings, list(loaded.warnings)
        refuse_unsupported(settings)
        refuse_changed_driver()
        seeds = [
            InstanceKey.parse(seed, settings.DefaultInstancePort)
            for seed in (() if servers is None else (*settings.DiscoverySeeds, *servers))
        ]
    except (ConfigurationError, ValueError) as error:
        errors = str(error).splitlines()
    else:
        inventory, hooks = survey_all(settings, seeds), list(missing_hooks(settings))
        weaknesses = review_security(loaded, inventory.instances.values())
        warnings += (weakness.warning for weakness in weaknesses if weakness.warning)
        security = [_weakness_to_wire(weakness, settings) for weakness in weaknesses]
        clusters = list(cluster_reports(inventory, loaded, is_manual=is_manual))
        if not clusters and servers is not None:
            errors = ["the discovery filters exclude every seed" if seeds else _NO_SEEDS]
    problems = len(errors) + sum(len(cluster["Problems"]) for cluster in clusters)
    return {
        "CountProblems": problems,
        "Errors": errors,
        "Warnings": warnings,
        "Clusters": clusters,
        "Security": security,
        "MissingHooks": hooks,
    }


def survey_all(settings: Settings, seeds: Sequence[InstanceKey]) -> Inventory:
    # Some rules apply only to the clusters that are recovered.
    return asyncio.run(survey(replace(settings, ObserveOnly=True, RecoverMasterClusterFilters=("*",)), seeds))


def cluster_reports(
    inventory: Inventory, loaded: LoadedConfiguration, *, is_manual: bool
) -> Iterator[dict[str, Any]]:
    now, settings = time.monotonic(), loaded.settings
    topology = inventory.topology(now)
    inventory.findings(now)
    has_spare_node = settings.RaftEnabled and len(settings.RaftNodes) > 2
    holding = RecoveryBlockers(acting="check", vital_host="" if has_spare_node else socket.gethostname())
    for cluster in sorted(topology.clusters, key=lambda cluster: cluster.alias):
        outlook = build_outlook(simulate_master_failure(cluster, topology, settings), settings, holding)
        verdict = survey_verdict(inventory, outlook)
        gaps, master = readiness_issues(outlook, topology, verdict), outlook.supposed.master
        summary: dict[str, Any] = {**cluster_outlook_to_wire(outlook)}
        if master is None or not master.seen_at:
            summary["Summary"] = "unknown, because the master cannot be read"
        elif master.missing_grant and outlook.supposed.rehearsal is None:
            summary["Summary"] = "unknown, because the account lacks privileges"
        elif master.is_group_member:
            summary["Summary"] = "the replication group elects its own primary"
        plan, effective = SetupPlan(), settings_for(settings, cluster.name, cluster.alias)
        codes = {finding.code for finding in verdict.findings}
        if AnalysisCode.EXTERNAL_SOURCE in codes:  # the real master may look like a replica
            plan = SetupPlan(limit="a problem with an external source remains")
        elif master is not None:
            servers = topology.instances_of(cluster)
            given = loaded.keys_given_for(cluster.name, cluster.alias)
            plan = asyncio.run(read_setup_plan(master, servers, effective, given, is_manual=is_manual))
        gaps += _setup_issues(plan)
        advice = asyncio.run(pool_problems(topology.instances_of(cluster), settings))
        advice += asyncio.run(proxy_problems(topology.instances_of(cluster), settings))
        gaps += advice
        exempt = asyncio.run(_exempt_accounts(master, settings))
        if exempt.unexpected or exempt.routines:
            risk = f"{exempt.message}, also on a replica or a replaced master, where those writes are lost"
            gaps.append(issue(risk, *exempt.fixes))
        if _promises_no_loss(outlook) and any(risk.loses_writes for risk in plan.risks):
            summary["Summary"] = (
                f"{outlook.successor} would take over, but a restart can lose acknowledged writes"
            )
        yield {
            **summary,
            "Problems": [
                {
                    "Message": gap.cause,
                    "Fixes": gap.fix.splitlines(),
                    "IsPlanned": gap.kind is AdviceKind.PLANNED,
                }
                for gap in gaps
            ],
            "Plan": [step_to_wire(step) for step in plan.steps],
            "PlanLimit": plan.limit,
            "DueRestart": plan.due_restart,
            "Notes": [
                *readiness_notes(outlook, topology, queries_account=effective.has_replication_account),
                *plan.notes,
                *([exempt.warning[0].upper() + exempt.warning[1:]] if exempt.missing_grant else []),
                *_missing_key_notes(cluster, master, settings),
                *asyncio.run(memory_notes(master, settings)),
                *asyncio.run(_rebuild_notes(cluster, master, settings)),
                *asyncio.run(rewind_notes(topology.instances_of(cluster), effective)),
            ],
        }


def _setup_issues(plan: SetupPlan) -> Iterator[Advice]:
    for risk in plan.risks:
        yield issue(risk.message, risk.fix, is_planned=not plan.limit)
    if plan.tls_problem:
        yield plan.tls_problem
    if plan.policy_problem:
        fix = 'add a replica, or set "OnLastReplicaLost": "continue"'
        yield issue(plan.policy_problem, fix, is_planned=plan.adds_continue)


def _promises_no_loss(outlook: Outlook) -> bool:
    rehearsal = outlook.supposed.rehearsal
    is_recovered = outlook.successor.is_server_address and not outlook.prevented_by
    return is_recovered and rehearsal is not None and not rehearsal.loss.unprotected


def _weakness_to_wire(weakness: Weakness, settings: Settings) -> dict[str, str]:
    message, warning = weakness.describe(settings), weakness.warning
    return {"Key": weakness.key, "Message": message, "Fix": weakness.fix_line, "Warning": warning}


def step_to_wire(step: SetupStep) -> dict[str, Any]:
    return {
        "Action": step.action.value,
        "Text": step.text,
        "Servers": [str(key) for key in step.servers],
        "Lines": list(step.lines),
        "Expected": step.expected,
        "Cost": step.cost,
        "IsOptional": step.is_optional,
    }


def _missing_key_notes(cluster: Cluster, master: Instance | None, settings: Settings) -> Iterator[str]:
    """Yield the keys without which ``RejoinPolicy`` cannot bring a server back."""
    effective = settings_for(settings, cluster.name, cluster.alias)
    if master is None or effective.RejoinPolicy not in ("auto", "rebuild"):
        return
    if master.is_mariadb and not effective.has_replication_account:
        yield (
            "Rejoins will be refused, because MariaDB does not reveal the replication password: set "
            "ReplicationUser and ReplicationPassword (docs/start/servers.md)"
        )
    lacks_clone = master.is_mariadb or master.version.startswith("5.")
    if effective.RejoinPolicy == "rebuild" and lacks_clone and not effective.RebuildProcesses:
        yield (
            "Rebuilds will be refused, because this version has no CLONE: set RebuildProcesses "
            "(docs/operate/rebuild.md)"
        )


async def _exempt_accounts(master: Instance | None, settings: Settings) -> ExemptAccounts:
    if master is None or not master.is_last_check_valid or not master.is_mariadb or master.in_group:
        return ExemptAccounts()
    try:
        async with await Connection.open(master.key, login(settings), timeout=_READ_SECONDS) as connection:
            query = partial(connection.query, timeout=_READ_SECONDS)
            return await read_exempt_accounts(dialect_for(master.version), query)
    except MySQLError:
        return ExemptAccounts()


async def _rebuild_notes(cluster: Cluster, master: Instance | None, settings: Settings) -> list[str]:
    """Return notes on a missing grant or non-InnoDB tables that would block an automatic rebuild."""
    effective = settings_for(settings, cluster.name, cluster.alias)
    if effective.RejoinPolicy != "rebuild" or master is None or not master.is_last_check_valid:
        return []
    try:
        catalog = await read_catalog(master.key, login(effective), for_clone=False)
    except MySQLError as error:
        return [f"Rebuilds may be refused, because the tables cannot be listed: {error}"]
    if not catalog.knows_other_tables:
        return [
            f"Rebuilds may be refused, because the account cannot see all tables: {SHOW_TABLES_GRANT} to it"
        ]
    if catalog.other_tables and not effective.RebuildProcesses and not master.is_mariadb:
        return [
            f"Rebuilds will be refused, because CLONE would leave {min(catalog.other_tables)} empty: "
            "convert it to InnoDB"
        ]
    return []
