"""Records what may differ although the GTIDs will agree, while an old master still shows it.

This precedes its rejoin, rewind or rebuild, which would remove the evidence. It refuses none of them.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from services.changes.cluster_view import FreshViews
from services.changes.saved_transactions import SaveError, TransactionSaver
from services.healing.failover_history import read_failover
from services.healing.lost_servers import Loss, find_loss
from services.healing.rebuild_planner import RebuildPlanner
from services.host.times import seconds_until, utc_now
from services.model.coordinates import BinlogCoordinates
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.instance import Instance
from services.model.plurals import name_list
from services.model.records.exposure import Exposure
from services.model.records.registrations import InstanceTag
from services.model.rejoin_state import executed_or_retrieved, missing_on_successor, why_not_comparable
from services.model.request_errors import NodeError
from services.model.server_runs import is_same_run
from services.model.tags import UNVERIFIED_TABLES
from services.model.topology.outside_readers import outside_readers
from services.model.transactions import TransactionSet
from services.mysql.binlogs.shutdowns import was_shut_down_cleanly
from services.mysql.catalog import read_nontransactional_tables
from services.mysql.connection import Login
from services.mysql.errors import MySQLError
from services.mysql.polling.poll import PolledServer
from services.planning.frozen_cluster import FrozenCluster
from services.planning.rejoin.copy_checks import SHOW_TABLES_GRANT
from services.planning.rejoin.delete_evidence import has_restarted_since
from services.planning.rejoin.rejoin import extra_transactions
from services.store.exposures import add_exposure
from services.store.schema import LONGEST_NAME
from services.store.store import Store

_MAX_LISTED = 20
_POLL_SECONDS = 5.0
_RECENT_START_SECONDS = 3600


async def record_differences(
    store: Store, views: FreshViews, login: Login, returned: Instance, executed: TransactionSet
) -> tuple[str, ...]:
    """Tag a server that is reachable for the first time, and return notes for the log. Raises StoreError."""
    if (loss := await find_loss(store, returned)) is None:
        return ()
    failover = await read_failover(store, loss)
    frozen = failover.decision.frozen if failover is not None else None
    if frozen is None or frozen.failed.key != returned.key:
        return await _check_tables(store, login, returned, loss, None)
    readers = {name for poll in (frozen.failed, returned) for name in outside_readers(poll, frozen.members)}
    if readers and (lost := await _lost_transactions(views, returned, executed, loss, frozen)):
        await _record_exposure(store, login, returned, loss, readers=readers, lost=lost)
    return await _check_tables(store, login, returned, loss, frozen.failed)


async def record_current_readers(store: Store, login: Login, planner: RebuildPlanner) -> None:
    """Add the readers that have connected since, before their dump threads end. Raises StoreError."""
    view, loss = planner.view, planner.deletion.loss
    server, master = view.instance(planner.target), view.instance(view.cluster.master_key)
    if loss is None or server is None or master is None or server.is_replica:
        return
    if not (lost := extra_transactions(server, master)):
        return
    with suppress(MySQLError):
        server = await _poll_in_full(server, login)
    if readers := outside_readers(server, view.with_strays, planner.replication_user):
        await _record_exposure(store, login, server, loss, readers=readers, lost=lost)


async def _poll_in_full(server: Instance, login: Login) -> Instance:
    """A probe lists the sessions of a read-only MariaDB server only once a minute."""
    polled = await PolledServer.connect(server.key, login, timeout=_POLL_SECONDS)
    async with polled.connection:
        return await polled.poll(timeout=_POLL_SECONDS)


async def _lost_transactions(
    views: FreshViews, returned: Instance, executed: TransactionSet, loss: Loss, frozen: FrozenCluster
) -> TransactionSet | None:
    """Compare the server with the master or, if that cannot be read, with the replicas at the failover."""
    holders = frozen.reachable
    with suppress(NodeError):
        master = (await views.fresh_view_of(loss.master)).instance(loss.master)
        if master is not None and master.is_last_check_valid:
            holders = (master,)
    kept = parse_gtids("", mariadb=returned.is_mariadb)
    for holder in holders:
        if why_not_comparable(returned, holder):
            return None
        kept |= executed_or_retrieved(holder)
    return missing_on_successor(executed, returned.server_id, kept)


async def _record_exposure(
    store: Store, login: Login, server: Instance, loss: Loss, *, readers: Iterable[str], lost: TransactionSet
) -> None:
    tables: tuple[str, ...] = ()
    with suppress(SaveError):
        tables = (await TransactionSaver().save(server, lost, directory=None, login=login)).dumped.tables
    exposure = Exposure(
        server=server.key,
        cluster_id=loss.cluster_id,
        readers=tuple(readers),
        gtids=(format_gtids(lost),),
        tables=tables,
    )
    await add_exposure(store, exposure, utc_now())


def _position_before_restart(
    failed: Instance | None, returned: Instance, loss: Loss
) -> BinlogCoordinates | None:
    """Return a position from its last run as a writable master, or None if that run has not ended."""
    if failed is None:  # someone else replaced it, or a takeover, whose old master is examined at once
        return _previous_log(returned) if returned.uptime_seconds < -seconds_until(loss.at) else None
    was_writable = not failed.read_only or is_same_run(failed.durability.started_at, failed.started_at)
    if not was_writable and failed.uptime_seconds < _RECENT_START_SECONDS:  # it restarted before the failover
        return _previous_log(failed)
    return failed.self_coordinates if has_restarted_since(failed, returned) else None


def _previous_log(server: Instance) -> BinlogCoordinates:
    current = server.self_coordinates
    return BinlogCoordinates(f"{current.log_file.rpartition('.')[0]}.{(current.file_number or 0) - 1:06d}", 4)


async def _check_tables(
    store: Store, login: Login, returned: Instance, loss: Loss, failed: Instance | None
) -> tuple[str, ...]:
    """Tag a crashed server that has non-transactional tables. ``failed`` is its last poll, if recorded."""
    if (position := _position_before_restart(failed, returned, loss)) is None:
        return ()
    tables, doubt = await _find_tables(login, returned, loss)
    if not tables:
        return (f"it was not checked for non-transactional tables: {doubt}",) if doubt else ()
    if await was_shut_down_cleanly(returned.key, login, position):
        return ()
    lists = (name_list(tables, limit) for limit in range(_MAX_LISTED, 0, -1))
    names = next((text for text in lists if len(text) <= LONGEST_NAME), "")
    await store.tags.put(InstanceTag(key=returned.key, name=UNVERIFIED_TABLES, value=names))
    return (f"its crash may have left other rows in non-transactional tables: {name_list(tables, 100)}",)


async def _find_tables(login: Login, returned: Instance, loss: Loss) -> tuple[list[str], str]:
    """Return the tables, and why there may be more. Without the grant, only a server in use reveals some."""
    tables, doubt = set[str](), ""
    for key in (returned.key, loss.master):
        try:
            found, is_complete = await read_nontransactional_tables(key, login)
        except MySQLError as error:
            doubt = str(error)
            continue
        tables |= found
        if is_complete:
            return sorted(tables), ""
        doubt = f"{SHOW_TABLES_GRANT} to orchestray's account"
    return sorted(tables), doubt
