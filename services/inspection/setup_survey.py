"""Reads what a setup plan needs beyond the polls, and returns the plan for ``orchestray check``."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from services.config import Settings
from services.inspection.proxy_survey import proxy_steps
from services.model.advice import NO_ADVICE, Advice
from services.model.instance import Instance
from services.model.topology.merging import has_lossless_settings
from services.mysql.connection import Connection, Row
from services.mysql.dialect import dialect_for, modern_columns
from services.mysql.errors import MySQLError, StatementError, tls_failure_advice
from services.mysql.privileges import (
    MYSQL_READS,
    SHOW_GRANTS,
    account_of,
    missing_feature_privileges,
    missing_privileges,
)
from services.planning.credentials import CREDENTIALS_QUERY, CREDENTIALS_TABLE
from services.planning.setup.boot import BootRisk, boot_notes, boot_risks, due_restart
from services.planning.setup.configuration import missing_keys
from services.planning.setup.model import Action, ServerSetup, SetupGoal, SetupStep
from services.planning.setup.plan import grant_steps, plan_setup, why_no_plan, why_policy_would_block
from services.planning.setup.precautions import precaution_notes
from services.planning.setup.replication_hosts import replication_host_steps
from services.policies.features import rebuild_features, rewind_features
from services.policies.polling import login

_TIMEOUT_SECONDS = 5.0
_TABLE_ACCESS_DENIED = 1142
_CREDENTIALS_ROW = f"SELECT 1 FROM ({CREDENTIALS_QUERY}) AS credentials"  # noqa: S608
_ACCOUNTS = "SELECT User AS user, Host AS host FROM mysql.user"
_PERSISTED = (
    "SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.persisted_variables"
)
_UNCHANGED_MYSQL = (
    "SELECT VARIABLE_NAME AS name FROM performance_schema.variables_info WHERE VARIABLE_SOURCE <> 'DYNAMIC'"
)
_UNCHANGED_MARIADB = (
    "SELECT LOWER(VARIABLE_NAME) AS name FROM information_schema.SYSTEM_VARIABLES "
    "WHERE GLOBAL_VALUE_ORIGIN <> 'SQL'"
)


@dataclass(frozen=True, slots=True)
class SetupPlan:
    """``limit`` says why the steps cover only the privileges, if they do."""

    steps: Sequence[SetupStep] = ()
    limit: str = ""
    risks: Sequence[BootRisk] = ()
    policy_problem: str = ""
    adds_continue: bool = False
    """Whether the steps set ``OnLastReplicaLost``, which fixes ``policy_problem``."""
    tls_problem: Advice = NO_ADVICE
    notes: Sequence[str] = ()
    due_restart: str = ""
    servers: Sequence[ServerSetup] = ()
    """What the steps are based on, the master first. It is empty unless they cover the settings."""


async def read_setup_plan(
    master: Instance,
    servers: Sequence[Instance],
    settings: Settings,
    given_keys: frozenset[str],
    *,
    is_manual: bool,
    read: Callable[[Instance, Settings], Awaitable[ServerSetup | None]] | None = None,
) -> SetupPlan:
    """Return the plan for one cluster. ``is_manual`` asks for semi-sync by hand.

    ``read`` takes the place of `read_setup` while orchestray's account may not exist.
    """
    goal = SetupGoal(
        is_managed=settings.DurabilityPolicy != "unmanaged",
        may_continue=settings.OnLastReplicaLost == "continue",
        reopens_master=settings.RecoverNonWriteableMaster,
        rejoin_policy=settings.RejoinPolicy,
        has_rebuild_processes=bool(settings.RebuildProcesses),
        credentials_query=_credentials_query(settings),
        given_keys=given_keys,
        is_manual=is_manual,
    )
    others, obstacle = [server for server in servers if server.key != master.key], why_no_plan(servers)
    keys = missing_keys(master, others, goal) if others and not (master.in_group or obstacle) else {}
    planned = replace(settings, **keys)  # the grants must cover the keys that the plan adds
    results = await asyncio.gather(*((read or read_setup)(server, planned) for server in servers))
    setups = {setup.instance.key: setup for setup in results if setup is not None}
    steps = grant_steps(master, list(setups.values()))
    notes = list(_password_notes(setups.values()))
    plan = SetupPlan(steps, tls_problem=_tls_problem(setups.values()), notes=notes)
    if master.in_group:
        return plan
    unread = (f"{server.key} cannot be read" for server in servers if server.key not in setups)
    plan = replace(plan, limit=next(unread, "") or obstacle)
    own, replicas = setups.pop(master.key, None), list(setups.values())
    if own is not None and len(servers) > 1:
        plan = replace(plan, risks=boot_risks(own, replicas, goal), notes=[*notes, *boot_notes(own, goal)])
    if own is None or plan.limit or not replicas or (master.missing_grant and not master.registered_replicas):
        again = SetupStep(Action.MANUAL, "run this check again, which can then see more")
        alone = [own] if own is not None and not replicas else []
        return replace(plan, steps=[*steps, again] if steps else [], servers=alone)
    return replace(
        plan,
        steps=[
            *steps,
            *replication_host_steps(own, replicas),
            *plan_setup(own, replicas, goal),
            *await proxy_steps(own, servers, settings),
        ],
        due_restart=due_restart(own, goal),
        servers=[own, *replicas],
        policy_problem=why_policy_would_block(own, replicas, goal),
        adds_continue="OnLastReplicaLost" in keys,
        notes=[
            *plan.notes,
            *_mode_notes(master, goal, adds_policy="DurabilityPolicy" in keys),
            *precaution_notes(own, replicas),
        ],
    )


def _credentials_query(settings: Settings) -> str:
    return "" if settings.ReplicationUser else settings.ReplicationCredentialsQuery


def _tls_problem(servers: Collection[ServerSetup]) -> Advice:
    if failing := [server for server in servers if server.tls_failure]:
        return tls_failure_advice([server.instance.key for server in failing], failing[0].tls_failure)
    return NO_ADVICE


def _password_notes(servers: Collection[ServerSetup]) -> Iterator[str]:
    if any(server.has_credentials_row for server in servers):
        yield (
            f"any account that can read {CREDENTIALS_TABLE} or the binary log can read the replication "
            "password: `orchestray setup` moves it to the node's secrets"
        )


def _mode_notes(master: Instance, goal: SetupGoal, *, adds_policy: bool) -> Iterator[str]:
    if goal.is_manual and goal.is_managed:
        yield "--manual-semi-sync has no effect on this cluster, because it has a DurabilityPolicy"
    if adds_policy and has_lossless_settings(master):
        yield (
            "the plan hands your semi-sync over to a DurabilityPolicy; to keep managing it yourself, pass "
            '--manual-semi-sync, or set "DurabilityPolicy": "unmanaged"'
        )


async def read_setup(server: Instance, settings: Settings) -> ServerSetup | None:
    """Return None if the server cannot be read."""
    if not server.last_check_outcome.has_replied:
        return None
    try:
        async with await Connection.open(server.key, login(settings), timeout=_TIMEOUT_SECONDS) as connection:
            rows, role, grants = await connection.query(
                f"SHOW GLOBAL VARIABLES; SHOW GLOBAL STATUS LIKE 'Rpl_status'; {SHOW_GRANTS}",
                timeout=_TIMEOUT_SECONDS,
            )
            variables = {str(row["Variable_name"]): str(row["Value"]) for row in rows}
            version, account = variables["version"], account_of(grants)
            statements = _global_grants(version, grants, settings)
            for scope, table in _tables_to_read(version, settings).items():
                if await _select(connection, f"SELECT 1 FROM {table} LIMIT 0") is None:  # noqa: S608
                    statements.append(f"GRANT SELECT ON {scope} TO {account}")
            persisted = {
                row["name"]: str(row["value"]) for row in await _select(connection, _PERSISTED) or ()
            }
            origins = await _select(connection, _UNCHANGED_MARIADB if server.is_mariadb else _UNCHANGED_MYSQL)
            uses_table = _credentials_query(settings) == CREDENTIALS_QUERY
            has_row = uses_table and bool(await _select(connection, _CREDENTIALS_ROW))
            channels = await _select(connection, dialect_for(version).channels)
            account_hosts: dict[str, list[str]] = {}
            for row in await _select(connection, _ACCOUNTS) or ():
                account_hosts.setdefault(row["user"], []).append(row["host"])
    except MySQLError:
        return None
    channel = modern_columns(channels[0]) if channels else {}
    seconds, count = (channel.get(name) for name in ("Connect_Retry", "Source_Retry_Count"))
    return ServerSetup(
        server,
        variables,
        persisted,
        tuple(statements) if account else (),
        unchanged=frozenset(row["name"] for row in origins or ()),
        has_replica_role=any(row["Value"] in ("IDLE_SLAVE", "ACTIVE_SLAVE") for row in role),
        account=account,
        has_credentials_row=has_row,
        account_hosts=account_hosts,
        tls_failure=connection.tls_failure,
        connect_retry=None if seconds is None else int(seconds),
        retry_count=None if count is None else int(count),
    )


def all_grants(version: str, account: str, settings: Settings) -> tuple[str, ...]:
    """Return the GRANT statements for an account that has no privileges yet."""
    reads = (f"GRANT SELECT ON {scope} TO {account}" for scope in _tables_to_read(version, settings))
    return (*_global_grants(version, [{"": f"GRANT USAGE ON *.* TO {account}"}], settings), *reads)


def _global_grants(version: str, grants: Sequence[Row], settings: Settings) -> list[str]:
    missing = missing_privileges(version, grants)
    statements = [missing.statement] if missing else []
    if names := _rebuild_privileges(version, grants, settings):
        statements.append(f"GRANT {', '.join(names)} ON *.* TO {account_of(grants)}")
    return statements


async def _select(connection: Connection, query: str) -> list[Row] | None:
    """Return None if access is denied, and no rows if the server lacks the table."""
    try:
        return (await connection.query(query, timeout=_TIMEOUT_SECONDS))[0]
    except StatementError as error:
        return None if error.errno == _TABLE_ACCESS_DENIED else []


def _tables_to_read(version: str, settings: Settings) -> dict[str, str]:
    """Return a sample table for each scope on which the account needs SELECT."""
    if "mariadb" in version.lower():
        return {}
    tables = {MYSQL_READS: "performance_schema.replication_applier_configuration"}
    if not settings.has_replication_account:
        tables["mysql.slave_master_info"] = "mysql.slave_master_info"
    return tables


def _rebuild_privileges(version: str, grants: Sequence[Row], settings: Settings) -> list[str]:
    features = (*rebuild_features(settings), *rewind_features(settings))
    missing = missing_feature_privileges(version, grants)
    return list(dict.fromkeys(name for feature, name in missing if feature in features))
