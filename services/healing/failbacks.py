"""Polls the servers that show whether a deposed master was made the master again while no leader ran."""

from __future__ import annotations

import time

from services.changes.cluster_view import FreshViews
from services.cluster_record.outside_promotions import find_outside_promotion
from services.model.instance import Instance
from services.model.keys import InstanceKey

_FIRST_POLL_SECONDS = 5.0
"""How long a node that has just started awaits first polls. The last round of polls may end later."""


async def confirm_failback(
    views: FreshViews, deposed: InstanceKey, successor: InstanceKey
) -> Instance | None:
    """Return the successor as just polled if the cluster has failed back to ``deposed``, and None otherwise.

    The deposed master may be polled before the successor and its replicas. Fencing it for that reason alone
    would stop all writes, so their first replies are awaited, unless another server is known to be writable.
    """
    deadline = time.monotonic() + _FIRST_POLL_SECONDS
    awaited: tuple[InstanceKey, ...] = ()
    while True:
        view = await views.fresh_view_of(deposed, (successor, *awaited))
        servers = {server.key: server for server in view.instances}
        is_writer = deposed in servers and successor in servers and not servers[deposed].read_only
        if is_writer and find_outside_promotion(servers[successor], servers, (deposed,)) == deposed:
            return servers[successor]
        members = servers[successor].cluster_record.members if successor in servers else ()
        keys = {successor, *(member.key for member in members)} - {deposed}
        known = [servers[key] for key in keys if key in servers]
        # A member in another cluster is missing from the view until it is asked for.
        awaited = (
            *(server.key for server in known if not server.checked_at or _is_stalled(server, successor)),
            *(() if awaited else keys - servers.keys()),
        )
        has_rival = any(server.is_last_check_valid and not server.read_only for server in known)
        if has_rival or not awaited or time.monotonic() > deadline:
            return None


def _is_stalled(server: Instance, successor: InstanceKey) -> bool:
    return server.key != successor and server.last_check_outcome.is_timeout
