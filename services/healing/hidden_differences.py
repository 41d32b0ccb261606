"""Records what may differ although the GTIDs will agree, when an old master is first reachable again.

This precedes its rejoin, rewind or rebuild, which would remove the evidence. It refuses none of them.
"""

from __future__ import annotations

from contextlib import suppress

from services.changes.cluster_view import FreshViews
from services.changes.saved_transactions import SaveError, TransactionSaver
from services.healing.failover_history import read_failover
from services.healing.lost_servers import Loss, find_loss
from services.host.times import seconds_until, utc_now
from services.model.gtid_text import format_gtids, parse_gtids
from services.model.instance import Instance
from services.model.plurals import name_list
from services.model.records.exposure import Exposure
from services.model.records.registrations import InstanceTag
from services.model.rejoin_state import executed_or_retrieved, missing_on_successor, why_not_comparable
from services.model.request_errors import NodeError
from services.model.tags import UNVERIFIED_TABLES
from services.model.topology.outside_readers import outside_readers
from services.model.transactions import TransactionSet
from services.mysql.catalog import read_nontransactional_tables
from services.mysql.connection import Login
from services.mysql.errors import MySQLError
from services.mysql.shutdowns import was_shut_down_cleanly
from services.planning.failover.frozen_cluster import FrozenCluster
from services.planning.rejoin.copy_checks import SHOW_TABLES_GRANT
from services.planning.rejoin.delete_evidence import has_restarted_since
from services.store.exposures import add_exposure
from services.store.schema import LONGEST_NAME
from services.store.store import Store

__all__ = ["record_differences"]

_MAX_LISTED = 20


async def record_differences(
    store: Store, views: FreshViews, login: Login, returned: Instance, executed: TransactionSet
) -> tuple[str, ...]:
    """Tag the server as necessary, and return notes for the log. Raises StoreError."""
    if (loss := await find_loss(store, returned)) is None:
        return ()
    failover = await read_failover(store, loss)
    frozen = failover.decision.frozen if failover is not None else None
    if frozen is None or frozen.failed.key != returned.key:
        return await _check_tables(store, login, returned, loss, None)
    readers = {name for poll in (frozen.failed, returned) for name in outside_readers(poll, frozen.members)}
    if readers and (lost := await _lost_transactions(views, returned, executed, loss, frozen)):
        exposure = Exposure(
            server=returned.key,
            cluster_id=loss.cluster_id,
            readers=tuple(readers),
            gtids=(format_gtids(lost),),
            tables=await _tables_changed_by(lost, returned, login),
        )
        await add_exposure(store, exposure, utc_now())
    return await _check_tables(store, login, returned, loss, frozen.failed)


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


async def _tables_changed_by(lost: TransactionSet, server: Instance, login: Login) -> tuple[str, ...]:
    try:
        return (await TransactionSaver().save(server, lost, directory=None, login=login)).dumped.tables
    except SaveError:
        return ()


async def _check_tables(
    store: Store, login: Login, returned: Instance, loss: Loss, failed: Instance | None
) -> tuple[str, ...]:
    """Tag a crashed server that has non-transactional tables. ``failed`` is its last poll, if recorded."""
    if failed is None:  # someone else replaced it, or a takeover, whose old master is examined at once
        has_restarted = returned.uptime_seconds < -seconds_until(loss.at)
    else:
        has_restarted = has_restarted_since(failed, returned)
    if not has_restarted:
        return ()
    tables, doubt = await _find_tables(login, returned, loss)
    if not tables:
        return (f"it was not checked for non-transactional tables: {doubt}",) if doubt else ()
    if failed is not None and await was_shut_down_cleanly(returned.key, login, failed.self_coordinates):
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
