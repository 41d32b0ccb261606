"""Resolves host names for the inventory, and verifies that known names still refer to the same servers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.name_table import self_reported_key
from services.monitoring.inventory import Inventory
from services.mysql.connection import Login
from services.mysql.protocol.server_identity import is_other_server, is_same_server, resolved_name

_BATCH_SIZE = 16
_LOOKUP_SECONDS = 5.0
_CONNECT_SECONDS = 2.0
_RETRY_SECONDS = 60.0
_DISTINCT_SECONDS = 600.0
_Pair = tuple[InstanceKey, InstanceKey]


async def look_up(inventory: Inventory, host: str) -> frozenset[InstanceKey]:
    """Resolve a host name with the configured method, and return any newly discovered servers."""
    policy = inventory.policy.names
    if not policy.uses_dns:
        return frozenset()
    name = await resolved_name(host, policy.method, timeout=_LOOKUP_SECONDS)
    return inventory.host_resolved(host, name, time.monotonic())


async def refresh_hostnames(inventory: Inventory, login: Callable[[], Login]) -> frozenset[InstanceKey]:
    """Run one round of name resolution and verification, and return any newly discovered servers."""
    wanted = sorted(inventory.names.names_to_look_up(time.monotonic()))[:_BATCH_SIZE]
    discovered = await asyncio.gather(*(look_up(inventory, host) for host in wanted))
    await _merge_duplicates(inventory, login())
    return frozenset().union(*discovered, await _check_names(inventory, login()))


async def _check_names(inventory: Inventory, login: Login) -> frozenset[InstanceKey]:
    """Verify that the names due for a check still refer to the same servers. Return any new servers."""
    for instance in inventory.failing:
        if instance.also_known_as and instance.last_check_outcome.is_connection_failure:
            inventory.names.recheck_names_of(instance.key, time.monotonic())
    due = list(inventory.names.names_to_check(time.monotonic()).items())[:_BATCH_SIZE]
    verdicts = await asyncio.gather(*(_still_same_server(inventory, pair, login) for pair in due))
    new: set[InstanceKey] = set()
    for (endpoint, own), is_same in zip(due, verdicts, strict=True):
        now = time.monotonic()
        if is_same:
            inventory.add_name(endpoint, own, now)
        elif is_same is None:  # one address is unreachable, so keep the known mapping
            inventory.names.defer_check(endpoint, now + _RETRY_SECONDS)
        elif inventory.names.remove_name(endpoint) and inventory.add(endpoint, now):
            new.add(endpoint)
    return frozenset(new)


async def _still_same_server(inventory: Inventory, pair: _Pair, login: Login) -> bool | None:
    """Return whether a name still refers to the same server, or None if unknown. A virtual IP address may
    move to another server while the original is down."""
    endpoint, own = pair
    is_same = await is_same_server(endpoint, own, login, timeout=_CONNECT_SECONDS)
    known = inventory.instances.get(own)
    if is_same is not None or known is None or not known.last_check_outcome.is_connection_failure:
        return is_same
    has_moved = await is_other_server(endpoint, known.server_uuid, login, timeout=_CONNECT_SECONDS)
    return False if has_moved else None


async def _merge_duplicates(inventory: Inventory, login: Login) -> None:
    """Merge the instances that are the same server under different names."""
    pairs = list(_possible_duplicates(inventory, time.monotonic()))[:_BATCH_SIZE]
    verdicts = await asyncio.gather(
        *(is_same_server(name, own, login, timeout=_CONNECT_SECONDS) for name, own in pairs)
    )
    for (name, own), is_same in zip(pairs, verdicts, strict=True):
        now = time.monotonic()
        if is_same:
            inventory.add_name(name, own, now)
        else:
            until = now + (_RETRY_SECONDS if is_same is None else _DISTINCT_SECONDS)
            inventory.names.mark_distinct(name, own, until)


def _possible_duplicates(inventory: Inventory, now: float) -> Iterator[_Pair]:
    """Yield pairs of instances that may be the same server, as (name to drop, name to keep)."""
    groups = inventory.possible_duplicates(now)
    if not groups:
        return
    clusters = inventory.topology(now).clusters
    identities = [record for cluster in clusters if (record := inventory.identity(cluster.id)) is not None]
    masters = {key for identity in identities for key in (identity.master_key, *identity.deposed)}
    for group in groups:
        ordered = sorted(group, key=lambda server: _name_sort_key(inventory, server, group, masters))
        own = ordered[0].key
        for server in ordered[1:]:
            if server.key not in masters and not inventory.names.are_distinct(server.key, own, now):
                yield server.key, own


def _name_sort_key(
    inventory: Inventory, server: Instance, group: tuple[Instance, ...], masters: set[InstanceKey]
) -> tuple[object, ...]:
    """Return a sort key that prefers masters, then the configured name, and puts ``report_host`` last."""
    policy = inventory.policy.names
    own_names = {
        self_reported_key(peer.key, peer.reported_hostname, peer.reported_host, policy) for peer in group
    }
    is_reported = server.key.hostname.casefold() == server.reported_host.casefold()
    return server.key not in masters, server.key not in own_names, is_reported, server.key
