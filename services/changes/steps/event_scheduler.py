"""Starts and stops the event scheduler, and enables or disables events."""

from __future__ import annotations

from services.changes.environment import Environment
from services.changes.step_errors import StepFailedError
from services.changes.steps.actions import implements
from services.model.versions import Version
from services.mysql.connection import Row
from services.mysql.errors import StatementError
from services.mysql.session import FencedSession
from services.planning.plan import Step
from services.planning.step_kinds import StepKind
from services.planning.step_options import EventOptions

_EVENTS = (
    "SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name, DEFINER AS definer, STATUS AS status, "
    "CHARACTER_SET_CLIENT AS charset, COLLATION_CONNECTION AS collation FROM information_schema.EVENTS"
)


async def set_scheduler(session: FencedSession, state: str, *, step: str) -> None:
    """Set event_scheduler only if its value differs, because changing it requires SUPER on MariaDB."""
    (row,) = await session.read("SELECT @@global.event_scheduler AS state")
    if (row["state"] == "ON") != (state == "ON"):
        await session.act(f"SET GLOBAL event_scheduler = {state}", step=step)


@implements(StepKind.START_SCHEDULER)
async def start_scheduler(step: Step, env: Environment) -> None:
    await set_scheduler(await env.sessions.on(step.instance), "ON", step=str(step.number))


@implements(StepKind.STOP_SCHEDULER)
async def stop_scheduler(step: Step, env: Environment) -> None:
    await set_scheduler(await env.sessions.on(step.instance), "OFF", step=str(step.number))


@implements(StepKind.ENABLE_EVENTS)
async def enable_events(step: Step, env: Environment) -> None:
    """Enable the events on the new master. The statements replicate, which disables them on the old one."""
    session, failures = await env.sessions.on(step.instance), []
    wanted = {(event.schema, event.name) for event in step.options_as(EventOptions).events}
    (scheduler,), events = await session.read_all("SELECT @@global.event_scheduler AS state", _EVENTS)
    for event in events:
        is_wanted = (event["db"], event["name"]) in wanted
        if is_wanted and (why := await _alter_event(step, session, event, "ENABLE")):
            failures.append(f"event {event['db']}.{event['name']} was not enabled: {why}")
    dormant = [
        f"{event['db']}.{event['name']}"
        for event in events
        if event["status"] == "ENABLED" and (event["db"], event["name"]) not in wanted
    ]
    if dormant and scheduler["state"] != "ON":
        failures.append(
            f"the event scheduler stays off, because it would also run {', '.join(dormant)}: disable or drop "
            "those events, then SET GLOBAL event_scheduler = ON"
        )
    else:
        await start_scheduler(step, env)
    for schema, name in sorted(wanted - {(event["db"], event["name"]) for event in events}):
        await env.journal.note(
            f"event {schema}.{name} has been dropped, or the account lacks EVENT on {step.instance}"
        )
    if failures:
        raise StepFailedError(step, "; ".join(failures))


@implements(StepKind.DISABLE_EVENTS)
async def disable_events(step: Step, env: Environment) -> None:
    """Disable a rebuilt server's events, as on any replica, without generating a GTID."""
    session, number = await env.sessions.on(step.instance), str(step.number)
    (server,), events = await session.read_all("SELECT @@version AS version", _EVENTS)
    enabled = [event for event in events if event["status"] == "ENABLED"]
    if not enabled:
        return
    is_old = session.dialect.mariadb or Version.parse(server["version"]).numbers < (8, 2)
    status = f"DISABLE ON {'SLAVE' if is_old else 'REPLICA'}"
    try:
        await session.read("SET SESSION sql_log_bin = 0")
        if session.dialect.blocks_privileged_writes:
            await session.act(session.dialect.allow_privileged_writes, step=number)
        failures = [why for event in enabled if (why := await _alter_event(step, session, event, status))]
    except StatementError as error:
        failures = [error.reason]
    finally:
        await session.set_read_only(step=number)
    if failures:
        await env.journal.note(
            f"events are still enabled on {step.instance}, so its scheduler is stopped: {failures[0]}"
        )
        await stop_scheduler(step, env)


async def _alter_event(step: Step, session: FencedSession, event: Row, status: str) -> str:
    """Set an event's status, keeping the definer and charset that ALTER resets. Return an error, or ""."""
    user, _, host = event["definer"].rpartition("@")
    definer = f"{_quoted(user)}@{_quoted(host)}" if host else _quoted(user)
    alter = f"ALTER DEFINER = {definer} EVENT {_quoted(event['db'])}.{_quoted(event['name'])} {status}"
    if not alter.isascii() and not event["charset"].startswith("utf8"):
        return f"its name is not ASCII, so run {alter} in a {event['charset']} session"
    names = (
        f"SET character_set_client = {_quoted(event['charset'])}, collation_connection = "
        f"{_quoted(event['collation'])}"
    )
    try:
        await session.read(names)
        await session.act(alter, step=str(step.number))
    except StatementError as error:
        return error.reason
    finally:
        if not session.closed:
            await session.read("SET NAMES utf8mb4")
    return ""


def _quoted(identifier: str) -> str:
    return "`" + identifier.replace("`", "``") + "`"
