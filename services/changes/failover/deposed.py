"""Fences a deposed master as soon as it is reachable again (failover rule 12)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

from services.changes.deposed_locks import DeposedLocks
from services.changes.steps.event_scheduler import set_scheduler
from services.changes.steps.fencing import fence, is_fenced, read_only_warnings
from services.changes.steps.relay_logs import executed_on
from services.host.times import utc_now
from services.model.downtime_kinds import DowntimeKind
from services.model.gtid import GtidSyntaxError
from services.model.gtid_text import parse_gtids
from services.model.instance import Instance, ThreadState
from services.model.plurals import pluralize
from services.model.records.recoveries import DeposedMaster
from services.model.rejoin_state import missing_on_successor
from services.model.transactions import TransactionSet
from services.mysql.connection import Connection, Login
from services.mysql.dialect import dialect_for
from services.mysql.errors import MySQLError, StatementError
from services.mysql.session import FencedSession, LeaderLease, LeaseEndedError
from services.store.store import Store

_QUERY_SECONDS = 1.0
_FENCE_SECONDS = 5.0
"""Disabling semi-sync can take seconds. A second attempt could not prove that the commits were waiting."""


async def fence_deposed(
    instance: Instance,
    login: Login,
    lease: LeaderLease,
    store: Store,
    examine: Callable[[FencedSession, str], Awaitable[None]] | None = None,
    *,
    compare: Callable[[TransactionSet], Awaitable[tuple[str, ...]]] | None = None,
    make_room: Callable[[FencedSession], Awaitable[None]] | None = None,
    locks: DeposedLocks | None = None,
) -> str:
    """Set a deposed master read-only and kill its client connections, unless it is already fenced.

    Return an event message, or "" if there is nothing to report. Transactions that the successor lacks are
    reported once, and added to the audit log of the recovery that deposed the server. On first contact,
    ``examine`` is called with the session and that recovery's UID. Then ``compare`` is called with the
    server's transactions, and returns further findings. ``make_room`` is called before the fence, which
    needs a second session. If read_only does not bind all accounts, ``locks`` locks the server too. May raise
    StoreError.
    """
    deposed = [record for record in await store.clusters.deposed_masters() if record.key == instance.key]
    if not deposed:
        return ""
    first = any(not record.seen_again_at for record in deposed)
    receiving = [channel for channel in instance.external_channels if channel.receives and not channel.error]
    if locks is not None and not await _needs_lock(instance, deposed, locks, lease, store):
        locks = None
    if not first and is_fenced(instance) and not receiving:
        if locks is not None:
            await locks.hold(instance.key, login, lease)
        return ""
    try:
        session = await FencedSession.open(instance.key, login, lease)
        try:
            locking = locks.around_fence(instance.key, login, lease, session) if locks else None
            await _fence(instance, session, make_room, locking)
            for channel in receiving:  # it would get ahead of its successor
                with session.on_channel(channel.name):
                    await session.act(session.dialect.stop_receiver, step="deposed")
            findings = (*await _stop_events(instance, session), *await read_only_warnings(session))
            if first and examine is not None:
                await examine(session, deposed[-1].recovery_uid)
            executed = await executed_on(session)
        finally:
            await session.close()
    except (MySQLError, LeaseEndedError) as error:
        return f"{instance.key} is deposed and reachable again, but could not be made read-only: {error}"
    if not first:
        return (
            f"{instance.key} is deposed and was writable: made read-only again"
            if not is_fenced(instance)
            else ""
        )
    loss = await _describe_loss(instance, executed, deposed[0], login, store)
    findings += await compare(executed) if compare is not None else ()
    text = "; ".join((f"{instance.key} is deposed and reachable again: it is now read-only{loss}", *findings))
    for record in deposed:
        await store.clusters.seen_again(record.cluster_id, instance.key, utc_now())
        if record.recovery_uid:  # empty if another tool replaced the master
            await store.journal.add_step(record.recovery_uid, text, at=utc_now())
    return text


async def _fence(
    instance: Instance,
    session: FencedSession,
    make_room: Callable[[FencedSession], Awaitable[None]] | None,
    locking: AbstractAsyncContextManager[None] | None,
) -> None:
    if make_room is not None and (locking is not None or not is_fenced(instance)):
        await make_room(session)
    async with locking or nullcontext():
        if not is_fenced(instance):
            await fence(session, step="deposed", timeout=_FENCE_SECONDS)


async def _needs_lock(
    instance: Instance,
    deposed: Sequence[DeposedMaster],
    locks: DeposedLocks,
    lease: LeaderLease,
    store: Store,
) -> bool:
    if dialect_for(instance.version).blocks_privileged_writes or not locks.is_due(instance, lease):
        return False
    if instance.read_only and instance.downtime_kind in (DowntimeKind.RESTART, DowntimeKind.STOP):
        return False  # the operator's command may run mariadb-upgrade, which must not be killed
    if not instance.read_only or instance.receiver_state is not ThreadState.RUNNING:
        return True
    # A server that has just rejoined is still recorded as deposed. The lock would hold up its SQL thread.
    ids = {record.cluster_id for record in deposed}
    clusters = await store.clusters.load()
    return not any(cluster.id in ids and cluster.master_key == instance.master_key for cluster in clusters)


async def _stop_events(instance: Instance, session: FencedSession) -> tuple[str, ...]:
    if not instance.events_may_ignore_read_only:
        return ()
    try:
        await set_scheduler(session, "OFF", step="deposed")
    except StatementError as error:
        return (f"its scheduled events can still write: run SET GLOBAL event_scheduler = OFF ({error.text})",)
    return ("its event scheduler is stopped",)


async def _describe_loss(
    old: Instance, executed: TransactionSet, deposed: DeposedMaster, login: Login, store: Store
) -> str:
    """Describe exactly which transactions only the old master has (failover rule 10)."""
    if not old.is_mariadb and old.gtid_mode != "ON":
        return "; without GTID it cannot be compared with its successor"
    masters = [
        cluster.master_key for cluster in await store.clusters.load() if cluster.id == deposed.cluster_id
    ]
    if not masters:
        return ""  # the cluster has been forgotten in the meantime
    (master,), dialect = masters, dialect_for(old.version)
    try:
        connection = await Connection.open(master, login, timeout=_QUERY_SECONDS)
        try:
            rows = await connection.query(f"SELECT {dialect.executed} AS executed", timeout=_QUERY_SECONDS)
        finally:
            connection.abort()
        theirs = parse_gtids(str(rows[0][0]["executed"] or ""), mariadb=dialect.mariadb)
        lost = missing_on_successor(executed, old.server_id, theirs)
    except (MySQLError, GtidSyntaxError) as error:
        return f"; it could not be compared with {master}: {error}"
    if not lost:
        return f"; it has no transaction that {master} lacks"
    return f"; it has {pluralize(lost.count, 'transaction')} that {master} lacks: {lost}"
