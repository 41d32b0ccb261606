"""Stores recoveries, and enforces one running recovery per cluster across processes and restarts.

A running recovery holds its cluster's id in the unique column ``active_slot``. ``begin`` sets it and
``resolve`` clears it, so after a crash the cluster stays locked until the recovery is resumed or voided.
Nothing else unlocks it: ``acknowledge`` affects only finished recoveries, and lifts their block.

A recovery that promoted a server blocks automatic recoveries of its cluster for a period that starts when it
ends. A recovery that was refused, was voided or failed does not block.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from sqlalchemy import ColumnElement, Connection, Table, and_, bindparam, delete, or_, select, update

from services.host.times import add_seconds
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import NOT_MASTER_RECOVERY, OPERATION, BlockedRecovery, Recovery
from services.planning.operations.kinds import TAKEOVERS
from services.store.database import StorePart
from services.store.errors import (
    ClusterBlockedError,
    ClusterBusyError,
    StoreRefusedError,
    UnknownRecoveryError,
)
from services.store.recovery_rows import (
    find_blocking,
    find_by_uid,
    find_running,
    insert_in_slot,
    recovery_columns,
    recovery_of,
    release_detections,
)
from services.store.rows import (
    NEWEST_TERM,
    check_term,
    execute_counted,
    has_id,
    is_bound_server,
    is_server,
    key_columns,
    key_of,
    paged,
    refuse_stale_term,
    upsert,
)
from services.store.schema import BLOCKED_RECOVERIES, FAILURE_DETECTIONS, RECOVERIES

BLOCKED_SHOWN_SECONDS = 120.0
"""How long a blocked recovery is listed after its last attempt: twice the longest delay between attempts."""

_UNBLOCK = delete(BLOCKED_RECOVERIES).where(is_bound_server(BLOCKED_RECOVERIES))
_NEWEST_DETECTION = (
    select(FAILURE_DETECTIONS.c.id)
    .where(
        is_bound_server(FAILURE_DETECTIONS),
        FAILURE_DETECTIONS.c.active_slot.is_not(None),
        FAILURE_DETECTIONS.c.active_until > bindparam("now"),
        FAILURE_DETECTIONS.c.is_actionable.is_(True),
    )
    .order_by(FAILURE_DETECTIONS.c.id.desc())
    .limit(1)
)
_POSSIBLE_CONFLICTS = select(RECOVERIES.c.id).where(
    or_(
        RECOVERIES.c.uid == bindparam("uid"),
        RECOVERIES.c.active_slot == bindparam("slot"),
        and_(RECOVERIES.c.blocked_until > bindparam("now"), RECOVERIES.c.acknowledged.is_(False)),
    )
)
_BEFORE_BEGIN = select(
    NEWEST_TERM.scalar_subquery(), _NEWEST_DETECTION.scalar_subquery(), _POSSIBLE_CONFLICTS.exists()
)
"""These checks are combined into one statement, because every round trip delays a failover."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryOutcome:
    is_successful: bool
    successor_key: InstanceKey = NO_KEY
    successor_alias: str = ""
    lost_replicas: tuple[InstanceKey, ...] = ()
    participating_instance_keys: tuple[InstanceKey, ...] = ()
    all_errors: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryFilter:
    """A recovery filter. A recovery must match all the given criteria."""

    id: int | None = None
    uid: str | None = None
    cluster_id: str | None = None
    cluster_name: str | None = None
    cluster_alias: str | None = None
    instance: InstanceKey | None = None  # the failed server
    unacknowledged: bool = False
    failures: bool = False
    """Whether to exclude requested takeovers."""

    def conditions(self) -> list[ColumnElement[bool]]:
        table = RECOVERIES
        conditions: list[ColumnElement[bool]] = []
        if self.id is not None:
            conditions.append(has_id(table, self.id))
        if self.uid is not None:
            conditions.append(table.c.uid == self.uid)
        else:
            conditions.append(table.c.recovery_type != OPERATION)
        conditions.extend(self.of_cluster(table))
        if self.instance is not None:
            conditions.append(is_server(table, self.instance))
        if self.unacknowledged:
            conditions.append(table.c.acknowledged.is_(False))
        if self.failures:
            conditions.append(table.c.type.not_in(sorted(TAKEOVERS)))
        return conditions

    def of_cluster(self, table: Table) -> list[ColumnElement[bool]]:
        given = {
            "cluster_id": self.cluster_id,
            "cluster_name": self.cluster_name,
            "cluster_alias": self.cluster_alias,
        }
        return [table.c[name] == value for name, value in given.items() if value is not None]


_ALL = RecoveryFilter()


class RecoveryStore(StorePart):
    async def begin(self, recovery: Recovery, *, automatic: bool = True) -> Recovery:
        """Register a recovery and return it with its id. No server may be changed before this succeeds.

        A repeated call with the same uid, for example after a timeout, returns the stored recovery. A manual
        recovery ignores blocks, and acknowledges the server's earlier recoveries. Raises StaleTermError,
        ClusterBusyError or ClusterBlockedError; the last two are also recorded for ``blocked``.
        """
        if not recovery.analysis_entry.cluster_id:
            raise ValueError(f"recovery {recovery.uid} has no cluster id, so its cluster cannot be locked")
        registered = await self._database.write(
            lambda connection: begin_recovery(connection, recovery, automatic)
        )
        if isinstance(registered, StoreRefusedError):
            raise registered
        return registered

    async def resolve(
        self, uid: str, outcome: RecoveryOutcome, *, at: str, term: int, block_seconds: float
    ) -> Recovery:
        """Finish a recovery and return it. A recovery that has already finished is returned unchanged.

        A successful promotion blocks its cluster for ``block_seconds`` from ``at``. Any success also ends the
        active period of the failed server's detections. Raises UnknownRecoveryError or StaleTermError.
        """

        def work(connection: Connection) -> Recovery:
            refuse_stale_term(connection, term)
            recovery = find_by_uid(connection, at, uid)
            if recovery is None:
                raise UnknownRecoveryError(uid)
            if recovery.is_running:
                finish_recovery(connection, recovery, outcome, at, block_seconds)
                recovery = find_by_uid(connection, at, uid)
                assert recovery is not None
            return recovery

        return await self._database.write(work)

    async def fail(self, uid: str, errors: tuple[str, ...], *, term: int) -> None:
        """Mark a successful recovery as failed, and append the given errors. Raises StaleTermError."""

        def work(connection: Connection) -> None:
            refuse_stale_term(connection, term)
            ended = (RECOVERIES.c.uid == uid, RECOVERIES.c.is_successful.is_(True))
            stored_errors = connection.execute(select(RECOVERIES.c.errors).where(*ended)).scalar()
            if stored_errors is not None:
                values = {"is_successful": False, "errors": json.dumps([*json.loads(stored_errors), *errors])}
                connection.execute(update(RECOVERIES).where(*ended).values(values))

        await self._database.write(work)

    async def page(self, which: RecoveryFilter = _ALL, *, page: int = 0, now: str) -> tuple[Recovery, ...]:
        """Return PAGE_SIZE recoveries, newest first. Pages start at 0, and ``is_active`` is as of ``now``."""
        statement = paged(RECOVERIES, page).where(*which.conditions())
        return await self._read_rows(statement, lambda row: recovery_of(row, now))

    async def running_or(
        self, uids: Collection[str], which: RecoveryFilter, now: str
    ) -> tuple[Recovery, ...]:
        """Return the recoveries that are running or have one of these uids, newest first."""
        wanted = or_(RECOVERIES.c.active_slot.is_not(None), RECOVERIES.c.uid.in_(sorted(uids)))
        statement = select(RECOVERIES).where(wanted, *which.conditions()).order_by(RECOVERIES.c.id.desc())
        return await self._read_rows(statement, lambda row: recovery_of(row, now))

    async def uids_beginning(self, text: str, *, limit: int) -> tuple[str, ...]:
        """Return the UIDs of recoveries and operations that begin with the text, or whose hash does."""
        uid = RECOVERIES.c.uid
        matches = or_(uid.startswith(text, autoescape=True), uid.contains(f":{text}", autoescape=True))
        return await self._read_rows(select(uid).where(matches).limit(limit), lambda row: str(row.uid))

    async def next_promotion(self, after: Recovery) -> Recovery | None:
        """Return the first failover or takeover that replaced the cluster's master after this recovery."""
        statement = select(RECOVERIES).where(
            *RecoveryFilter(cluster_id=after.analysis_entry.cluster_id).conditions(),
            RECOVERIES.c.id > after.id,
            RECOVERIES.c.recovery_type != NOT_MASTER_RECOVERY,
            RECOVERIES.c.successor_port > 0,
        )
        first, now = statement.order_by(RECOVERIES.c.id).limit(1), after.recovery_end_timestamp
        return next(iter(await self._read_rows(first, lambda row: recovery_of(row, now))), None)

    async def holding(self, now: str) -> tuple[Recovery, ...]:
        """Return the recoveries and operations that prevent automatic recovery: running or still blocking."""
        statement = select(RECOVERIES).where(_holds_cluster(now)).order_by(RECOVERIES.c.id)
        return await self._read_rows(statement, lambda row: recovery_of(row, now))

    async def acknowledge(self, which: RecoveryFilter, *, owner: str, comment: str, at: str) -> int:
        """Acknowledge finished recoveries and lift their blocks. Returns the number newly acknowledged.

        A cluster's name changes with its master, so a cluster filter also matches recoveries under earlier
        names, by cluster id or alias. A cluster or instance filter also ends the detections' active period.
        """
        if not comment.strip():
            raise ValueError("no acknowledge comment given")

        def work(connection: Connection) -> int:
            conditions = which.conditions()
            if which.of_cluster(RECOVERIES):
                same = _ClusterMatcher(connection, which)
                release_detections(connection, same.rows_of(FAILURE_DETECTIONS))
                others = replace(which, cluster_id=None, cluster_name=None, cluster_alias=None)
                conditions = [same.rows_of(RECOVERIES), *others.conditions()]
            if which.instance is not None:
                release_detections(connection, is_server(FAILURE_DETECTIONS, which.instance))
            return _acknowledge(connection, conditions, owner, comment, at)

        return await self._database.write(work)

    async def blocked(self, now: str, cluster_name: str | None = None) -> tuple[BlockedRecovery, ...]:
        """Return the recoveries that are still blocked and still being retried, newest first."""
        table = BLOCKED_RECOVERIES
        statement = (
            select(table)
            .join(RECOVERIES, RECOVERIES.c.id == table.c.blocking_recovery_id)
            .where(table.c.last_blocked_at >= add_seconds(now, -BLOCKED_SHOWN_SECONDS), _holds_cluster(now))
            .order_by(table.c.last_blocked_at.desc(), table.c.host, table.c.port)
        )
        if cluster_name is not None:
            statement = statement.where(table.c.cluster_name == cluster_name)
        return await self._read_rows(
            statement,
            lambda row: BlockedRecovery(
                failed_instance_key=key_of(row),
                cluster_name=row.cluster_name,
                analysis=row.analysis,
                last_blocked_timestamp=row.last_blocked_at,
                blocking_recovery_id=row.blocking_recovery_id,
            ),
        )


def _holds_cluster(now: str) -> ColumnElement[bool]:
    blocks = and_(RECOVERIES.c.blocked_until > now, RECOVERIES.c.acknowledged.is_(False))
    return or_(RECOVERIES.c.active_slot.is_not(None), blocks)


def begin_recovery(
    connection: Connection, recovery: Recovery, automatic: bool
) -> Recovery | StoreRefusedError:
    """Register a recovery. A refusal is returned instead of raised, so that its record is committed."""
    entry, now = recovery.analysis_entry, recovery.recovery_start_timestamp
    values = {
        **key_columns(entry.analyzed_instance_key),
        "now": now,
        "uid": recovery.uid,
        "slot": entry.cluster_id,
    }
    newest_term, detected, may_conflict = connection.execute(_BEFORE_BEGIN, values).one()
    check_term(recovery.term, newest_term)
    if may_conflict and (conflict := _find_conflict(connection, recovery, automatic)) is not None:
        return conflict
    if not recovery.last_detection_id:  # 0 if the detection has not been added yet (see `detections`)
        recovery = replace(recovery, last_detection_id=detected or 0)
    insert_in_slot(connection, RECOVERIES, {**recovery_columns(recovery), "active_slot": entry.cluster_id})
    if not automatic:
        earlier = [is_server(RECOVERIES, entry.analyzed_instance_key)]
        _acknowledge(
            connection, earlier, recovery.processing_node_hostname, "closed by a later manual recovery", now
        )
    registered = find_by_uid(connection, now, recovery.uid)
    assert registered is not None
    if recovery.last_detection_id:
        detection = FAILURE_DETECTIONS.c.id == recovery.last_detection_id
        link = update(FAILURE_DETECTIONS).where(detection).values(related_recovery_id=registered.id)
        connection.execute(link)
    connection.execute(_UNBLOCK, key_columns(entry.analyzed_instance_key))
    return registered


def _find_conflict(
    connection: Connection, recovery: Recovery, automatic: bool
) -> Recovery | StoreRefusedError | None:
    """Return the stored recovery if it has already begun, an error if it must not begin, or else None."""
    now = recovery.recovery_start_timestamp
    if (same := find_by_uid(connection, now, recovery.uid)) is not None:
        return same
    if automatic and (blocking := find_blocking(connection, now, recovery)) is not None:
        _record_blocked(connection, recovery, blocking)
        return ClusterBlockedError(blocking)
    if (running := find_running(connection, now, recovery.analysis_entry.cluster_id)) is not None:
        _record_blocked(connection, recovery, running)
        return ClusterBusyError(running)
    return None


def _record_blocked(connection: Connection, refused: Recovery, blocking: Recovery) -> None:
    entry = refused.analysis_entry
    row = {
        **key_columns(entry.analyzed_instance_key),
        "cluster_name": entry.cluster_name,
        "analysis": entry.analysis,
        "last_blocked_at": refused.recovery_start_timestamp,
        "blocking_recovery_id": blocking.id,
    }
    upsert(connection, BLOCKED_RECOVERIES, [row])


def finish_recovery(
    connection: Connection, running: Recovery, outcome: RecoveryOutcome, at: str, block_seconds: float
) -> None:
    promoted = outcome.is_successful and outcome.successor_key.is_server_address
    ended = replace(
        running,
        recovery_end_timestamp=at,
        is_successful=outcome.is_successful,
        successor_key=outcome.successor_key,
        successor_alias=outcome.successor_alias,
        lost_replicas=outcome.lost_replicas,
        participating_instance_keys=outcome.participating_instance_keys,
        all_errors=outcome.all_errors,
        blocked_until=add_seconds(at, block_seconds) if promoted else "",
    )
    columns = {**recovery_columns(ended), "active_slot": None}
    still_running = (RECOVERIES.c.id == running.id, RECOVERIES.c.ended_at == "")
    connection.execute(update(RECOVERIES).where(*still_running).values(columns))
    if outcome.is_successful:
        failed = running.analysis_entry.analyzed_instance_key
        release_detections(connection, is_server(FAILURE_DETECTIONS, failed))


class _ClusterMatcher:
    """Matches the rows of the cluster that a filter selects, under any name that the cluster has had."""

    def __init__(self, connection: Connection, which: RecoveryFilter) -> None:
        columns = select(RECOVERIES.c.cluster_id, RECOVERIES.c.cluster_alias)
        named = connection.execute(columns.where(*which.of_cluster(RECOVERIES)).distinct()).all()
        self._which = which
        self._ids = {row.cluster_id for row in named}
        self._aliases = {row.cluster_alias for row in named} - {""}

    def rows_of(self, table: Table) -> ColumnElement[bool]:
        return or_(
            and_(*self._which.of_cluster(table)),
            table.c.cluster_id.in_(self._ids),
            table.c.cluster_alias.in_(self._aliases),
        )


def _acknowledge(
    connection: Connection, conditions: Sequence[ColumnElement[bool]], owner: str, comment: str, at: str
) -> int:
    ended = (RECOVERIES.c.active_slot.is_(None), RECOVERIES.c.acknowledged.is_(False))
    statement = (
        update(RECOVERIES)
        .where(*ended, *conditions)
        .values(acknowledged=True, acknowledged_at=at, acknowledged_by=owner, acknowledged_comment=comment)
    )
    return execute_counted(connection, statement)
