"""Copies a donor's data to a server, by CLONE or by a hook, and waits for that server's restart."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.changes.steps.fencing import fence
from services.changes.steps.read_only_start import arrange_read_only_start, undo_read_only_start
from services.changes.steps.relay_logs import executed_on, parse_set
from services.model.abilities import Ability
from services.model.gtid import GtidSet
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.mariadb_gtid import MariadbGtidSet
from services.model.transactions import TransactionSet
from services.model.versions import Version
from services.mysql.catalog import SCHEMA_QUERIES, user_schemas
from services.mysql.connection import Connection, Row
from services.mysql.errors import LostError, MySQLError, StatementError, secret_statement
from services.mysql.literals import quoted_host, quoted_text
from services.mysql.privileges import SHOW_GRANTS, account_of, missing_feature_privileges, missing_privileges
from services.mysql.protocol.column_values import flag
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.rejoin.prerequisites import missing_on_servers
from services.planning.step_kinds import StepKind
from services.planning.step_options import CopyOptions

_NOT_SUPERVISED = 3707  # the clone is complete, and the server shuts down instead of restarting
_POLL_SECONDS = 0.2
_READ_SECONDS = 5.0
_PROGRESS_SECONDS = 2.0
_PROGRESS = "SELECT SUM(DATA) AS copied, SUM(ESTIMATE) AS total FROM performance_schema.clone_progress"
_STATUS = "SELECT STATE AS state FROM performance_schema.clone_status WHERE BEGIN_TIME >= "
_DONORS = "SHOW GLOBAL VARIABLES LIKE 'clone_valid_donor_list'"
_PLUGINS = (
    "SELECT PLUGIN_NAME AS name, PLUGIN_LIBRARY AS so_name FROM information_schema.PLUGINS "
    "WHERE PLUGIN_STATUS = 'ACTIVE'"
)
_VERSION_AND_LOCK = "SELECT @@version AS version, @@super_read_only AS is_locked"
_LOADS_LIBRARIES_SINCE = (8, 0, 22)
"""From this version on, CLONE accepts a donor's plugin whose library the server could load."""
_MUST_MATCH = (
    "SELECT @@version_compile_os, @@version_compile_machine, @@innodb_page_size, @@innodb_data_file_path, "
    "@@global.character_set_server, @@global.collation_server"
)
_RESTART_MARKER = "restart-pending.invalid:1"
"""A dummy entry in clone_valid_donor_list. Only a restart removes it, so its absence proves a restart."""


class WrittenCopyError(StepFailedError):
    """Raised if clients have written to the copy, as they would after another attempt."""


async def _query(env: Environment, key: InstanceKey, *statements: str) -> list[list[Row]]:
    """Query over a plain connection, because a FencedSession would kill a failover's session on a donor."""
    connection = await Connection.open(key, env.login, timeout=_READ_SECONDS)
    try:
        return await connection.query("; ".join(statements), timeout=_READ_SECONDS)
    finally:
        await connection.close()


@implements(StepKind.CHECK_REBUILD)
async def check_rebuild(step: Step, env: Environment) -> None:
    await check_can_copy(step, env)


async def check_can_copy(step: Step, env: Environment) -> str:
    """Raise StepFailedError if the copy would fail. Return a warning about what cannot be checked, or ""."""
    options = step.options_as(CopyOptions)
    if options.must_be_empty:
        await _check_empty(step, env)
    if options.by_hook:
        return ""
    plugins, settings, servers, is_refused = {}, {}, [], False
    for key, ability in ((step.instance, Ability.CLONE), (step.source, Ability.DONATE)):
        active, (settings[key],), grants, (row,) = await _query(
            env, key, _PLUGINS, _MUST_MATCH, SHOW_GRANTS, _VERSION_AND_LOCK
        )
        plugins[key] = {plugin["name"]: plugin["so_name"] for plugin in active}
        is_refused |= "clone" not in plugins[key] or bool(
            missing_privileges(row["version"], grants, [ability])
        )
        servers.append(
            Instance(
                key=key,
                version=row["version"],
                super_read_only=flag(row["is_locked"]),
                account=account_of(grants),
                lacks_clone_plugin="clone" not in plugins[key],
                missing_feature_privileges=missing_feature_privileges(row["version"], grants),
            )
        )
    problems = missing_on_servers(*servers, by_hook=False, is_refused=True) if is_refused else []
    versions = [Version.parse(server.version).numbers for server in servers]
    loads_libraries = min(versions) >= _LOADS_LIBRARIES_SINCE
    needed = {name for name, library in plugins[step.source].items() if not (library and loads_libraries)}
    if lacking := needed - plugins[step.instance].keys() - {"clone"}:
        problems.append(
            f"CLONE needs the donor's plugins on {step.instance} too: load {', '.join(sorted(lacking))}"
        )
    problems += [
        f"CLONE needs {name} on {step.instance} to be {value}, as on the donor"
        for name, value in settings[step.source].items()
        if settings[step.instance][name] != value
    ]
    if problems:
        raise StepFailedError(step, " and ".join(problems))
    unloaded = {
        plugins[step.source][name] for name in plugins[step.source].keys() - plugins[step.instance].keys()
    }
    if not unloaded:
        return ""
    return (
        f"the plugin_dir of {step.instance} must have {', '.join(sorted(unloaded))}, or CLONE fails and "
        "leaves the server detached"
    )


async def _check_empty(step: Step, env: Environment) -> None:
    """Fail if the server has any user schema. Tables are not checked, as the account may not see them."""
    schemas, sees_all = user_schemas(*await _query(env, step.instance, *SCHEMA_QUERIES))
    if schemas:
        raise StepFailedError(
            step,
            f"{step.instance} is not in this cluster and not empty: if its databases are not needed, drop "
            f"them first ({', '.join(schemas[:10])})",
        )
    if not sees_all:
        raise StepFailedError(
            step,
            f"cannot check whether {step.instance} is empty: grant SHOW VIEW ON *.* to orchestray's "
            "account on it",
        )


@implements(StepKind.COPY_DATA)
async def copy_data(step: Step, env: Environment) -> None:
    if not step.options_as(CopyOptions).by_hook:
        await _clone(step, env)
        return
    await env.sessions.close()
    assert env.hooks is not None
    if failure := await env.hooks.copy(step.source, env.supervisor.stop_reason):
        raise StepFailedError(step, failure)


async def _clone(step: Step, env: Environment) -> None:
    session, donor, number = await env.sessions.on(step.instance), step.source, str(step.number)
    session.require_privacy()
    await arrange_read_only_start(session, step=number)
    (clock,) = await session.act(
        f"SET GLOBAL clone_valid_donor_list = {quoted_text(f'{donor},{_RESTART_MARKER}')}",
        session.dialect.allow_privileged_writes,  # super_read_only refuses CLONE
        "SET SESSION lock_wait_timeout = 60",
        step=number,
        then="SELECT CAST(NOW(3) AS CHAR) AS now",
    )
    account = env.login.attempts_for(donor)[0]
    clone = (
        f"CLONE INSTANCE FROM {quoted_text(account.user)}@{quoted_host(donor.hostname)}:{donor.port} "
        f"IDENTIFIED BY {quoted_text(account.password)}{' REQUIRE SSL' if env.login.tls_always else ''}"
    )
    cloning = asyncio.ensure_future(session.act(clone, step=number, timeout=env.timing.copy))
    try:
        await _track_progress(step, env, cloning)
        with secret_statement():
            cloning.result()
    except StatementError as error:
        if error.errno != _NOT_SUPERVISED:
            raise
    except LostError as error:
        if error.timed_out or not await _has_completed(step, env, since=clock["now"]):
            raise
    finally:
        cloning.cancel()


async def _track_progress(step: Step, env: Environment, cloning: asyncio.Task[list[Row]]) -> None:
    """Wait for the clone to finish, and journal its progress at most once per percent."""
    began = read_at = time.monotonic()
    reported = -1
    while not (await asyncio.wait({cloning}, timeout=_POLL_SECONDS))[0]:
        await env.supervisor.reconsider(step, time.monotonic() - began)
        if time.monotonic() - read_at < _PROGRESS_SECONDS:
            continue
        read_at = time.monotonic()
        with suppress(MySQLError):  # the table needs performance_schema and a grant
            ((row,),) = await _query(env, step.instance, _PROGRESS)
            copied, total = int(row["copied"] or 0), int(row["total"] or 0)
            if total and (percent := min(100, 100 * copied // total)) > reported:
                reported, text = percent, f"{step.what}: {percent}% of {total >> 20} MiB"
                await env.journal.write([env.entry(step.kind.value, text, step.number, step.instance)])


async def _has_completed(step: Step, env: Environment, *, since: str) -> bool:
    """Return whether the clone completed. The restart can close the connection before CLONE returns.

    After a crash during the clone, the status stays "In Progress" forever, so a restart is checked for too.
    """
    query = _STATUS + quoted_text(since)
    began, restarted_at = time.monotonic(), math.inf
    while (waited := time.monotonic() - began) < env.timing.copy:
        try:
            rows, donors = await _query(env, step.instance, query, _DONORS)
            if not rows or rows[0]["state"] != "In Progress":
                return bool(rows) and rows[0]["state"] == "Completed"
            if _has_restarted(donors):
                restarted_at = min(restarted_at, waited)
            if waited > restarted_at + _READ_SECONDS:
                break
        except StatementError:
            break
        except MySQLError:
            pass  # it is restarting
        await env.supervisor.reconsider(step, waited)
        await asyncio.sleep(_POLL_SECONDS)
    return False


def _has_restarted(donors: list[Row]) -> bool:
    return not any(_RESTART_MARKER in row["Value"] for row in donors)


@implements(StepKind.AWAIT_RESTART)
async def await_restart(step: Step, env: Environment) -> None:
    """Wait for the server to restart, and check that it has ``step.gtid_set``, the donor's pre-copy set."""
    began, why = time.monotonic(), "it has not restarted"
    while (waited := time.monotonic() - began) < env.timing.copy:
        try:
            session = await env.sessions.on(step.instance)
            # Until it shuts down, the server is still reachable and reports its old GTIDs.
            if _has_restarted(await session.read(_DONORS)):
                await _secure_copy(step, session)
                return
        except MySQLError as error:
            why = str(error)
        await env.supervisor.reconsider(step, waited)
        await asyncio.sleep(_POLL_SECONDS)
    raise StepFailedError(step, f"it is not up after RebuildTimeoutSeconds: {why}")


async def _secure_copy(step: Step, session: FencedSession) -> None:
    """Check that the restarted server is the copy, and fence it if it is writable."""
    wanted = parse_set(session, step.gtid_set)
    _check_copied(step, wanted, await executed_on(session))
    if not await session.is_read_only():
        await fence(session, step=str(step.number))
        await _check_not_written(step, session, await executed_on(session) - wanted)
    if not session.dialect.mariadb:
        await undo_read_only_start(session, step=str(step.number))


async def _check_not_written(step: Step, session: FencedSession, added: TransactionSet) -> None:
    if written := await _own_transactions(session, added):
        raise WrittenCopyError(
            step,
            f"it started writable, and clients wrote {written} before it was set read-only: add "
            "read_only = ON to its option file",
        )


async def _own_transactions(session: FencedSession, gtids: TransactionSet) -> TransactionSet:
    (row,) = await session.read(f"SELECT @@server_{'id' if session.dialect.mariadb else 'uuid'} AS origin")
    if isinstance(gtids, MariadbGtidSet):
        return gtids - gtids.without([int(row["origin"])])
    return gtids.only([str(row["origin"])]) if isinstance(gtids, GtidSet) else GtidSet.EMPTY


def _check_copied(step: Step, wanted: TransactionSet, executed: TransactionSet) -> None:
    if isinstance(wanted, MariadbGtidSet):  # a backup has only the last GTID of each domain
        executed = MariadbGtidSet.reached(str(executed), MariadbGtidSet.parse(f"{wanted},{executed}"))
    if missing := wanted - executed:
        raise StepFailedError(
            step,
            f"it lacks {missing} after the copy: RebuildProcesses must restore the data and its GTID "
            "position",
        )
