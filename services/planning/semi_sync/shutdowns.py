"""Decides whether the shutdown of a lossless MySQL master can have confirmed commits that no replica has.

A shutdown closes the port at once. It ends the dump threads up to 8 s later, and then confirms the commits
that still wait. None waits if a semi-sync replica stayed in contact, which then sees the master close.
One that was cut off sees nothing, or a timeout, until the fault has ended.
"""

from __future__ import annotations

import re

from services.model.channel import NETWORK_ERRNOS
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.instance_fields import with_fields
from services.planning.frozen_cluster import acknowledges

_CONNECT_SECONDS = 0.2
"""A connection to a closed port fails at once."""
_CLOSE_SECONDS = 30.0
"""A connection that ends later has timed out: ``replica_net_timeout`` is a minute by default."""
_CANNOT_CONNECT = 2003
_SYSTEM_ERROR = re.compile(r"\((\d+)\)\s*$")
_CONNECTION_REFUSED = frozenset({"111", "61", "10061"})  # Linux; BSD and macOS; Windows


def may_have_confirmed_at_shutdown(master: Instance) -> bool:
    return bool(master.shut_down_at) and not master.is_shutdown_witnessed


def with_shutdown_witness(master: Instance, before: Instance, after: Instance) -> Instance:
    """Record on the master if these two polls of a replica show that it saw the shutdown."""
    if not may_have_confirmed_at_shutdown(master) or not master.semi_sync_master_status:
        return master  # without that status, commits were seen waiting
    is_in_time = abs(after.checked_at - master.shut_down_at) < _CLOSE_SECONDS
    if (
        is_in_time
        and _stayed_in_contact(before, after)
        and _was_semi_sync_client(after, master)
        and _has_seen_close(after)
    ):
        return with_fields(master, {"is_shutdown_witnessed": True})
    return master


def _stayed_in_contact(before: Instance, after: Instance) -> bool:
    """Return whether the IO thread was connected, or just being restarted, at the earlier poll.

    Once an attempt has hung or failed, a closed port only shows that the fault has ended.
    """
    if not before.seen_at or before.last_io_errno:  # a stored poll may be from before such an attempt
        return False
    is_connecting = before.receiver_state not in (ThreadState.RUNNING, ThreadState.STOPPED)
    return not is_connecting or after.checked_at - before.checked_at < _CONNECT_SECONDS


def _was_semi_sync_client(replica: Instance, master: Instance) -> bool:
    listed = {row.server_id for row in master.registered_replicas}
    is_listed = not listed or replica.server_id in listed
    return replica.master_key == master.key and acknowledges(replica) and is_listed


def _has_seen_close(replica: Instance) -> bool:
    """Return whether the IO thread has lost the master, and not to a timeout or a missing route."""
    if replica.last_check_outcome is not CheckOutcome.OK or replica.last_io_errno not in NETWORK_ERRNOS:
        return False
    system_error = _SYSTEM_ERROR.search(replica.last_io_error)
    if replica.last_io_errno != _CANNOT_CONNECT or system_error is None:  # MySQL 5.7 shows none
        return True
    return system_error[1] in _CONNECTION_REFUSED
