"""Looks up host names for the inventory, and checks again whether those already known still hold."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.name_table import own_name
from services.monitoring.inventory import Inventory
from services.mysql.connection import Login
from services.mysql.server_identity import is_other_server, is_same_server, resolved_name

__all__ = ["keep_names", "look_up"]

_AT_ONCE = 16
_LOOKUP_SECONDS = 5.0
_DIAL_SECONDS = 2.0
_AGAIN_SECONDS = 60.0
_DISTINCT_SECONDS = 600.0
_Pair = tuple[InstanceKey, InstanceKey]


async def look_up(inventory: Inventory, host: str) -> frozenset[InstanceKey]:
    """Look one name up, as configured. Returns the servers that are new."""
    policy = inventory.policy.names
    if not policy.looks_up:
        return frozenset()
    name = await resolved_name(host, policy.method, timeout=_LOOKUP_SECONDS)
    return inventory.host_resolved(host, name, time.monotonic())


async def keep_names(inventory: Inventory, login: Callable[[], Login]) -> frozenset[InstanceKey]:
    """One round. Returns the servers that are new."""
    wanted = sorted(inventory.names.names_to_look_up(time.monotonic()))[:_AT_ONCE]
    found = await asyncio.gather(*(look_up(inventory, host) for host in wanted))
    await _merge_duplicates(inventory, login())
    return frozenset().union(*found, await _check_names(inventory, login()))


async def _check_names(inventory: Inventory, login: Login) -> frozenset[InstanceKey]:
    """Check names that are due: do they still lead to the same server?"""
    for key, instance in inventory.instances.items():
        if instance.also_known_as and instance.last_check_outcome.is_silence:
            inventory.names.recheck_names_of(key, time.monotonic())
    doubtful = list(inventory.names.names_to_check(time.monotonic()).items())[:_AT_ONCE]
    verdicts = await asyncio.gather(*(_is_still(inventory, pair, login) for pair in doubtful))
    new: set[InstanceKey] = set()
    for (endpoint, own), is_same in zip(doubtful, verdicts, strict=True):
        now = time.monotonic()
        if is_same:
            inventory.add_name(endpoint, own, now)
        elif is_same is None:  # one of them does not answer: what was known stands
            inventory.names.defer_check(endpoint, now + _AGAIN_SECONDS)
        elif inventory.names.remove_name(endpoint) and inventory.add(endpoint, now):
            new.add(endpoint)
    return frozenset(new)


async def _is_still(inventory: Inventory, pair: _Pair, login: Login) -> bool | None:
    """A virtual address may lead to another server while that which it led to is down."""
    endpoint, own = pair
    is_same = await is_same_server(endpoint, own, login, timeout=_DIAL_SECONDS)
    known = inventory.instances.get(own)
    if is_same is not None or known is None or not known.last_check_outcome.is_silence:
        return is_same
    has_moved = await is_other_server(endpoint, known.server_uuid, login, timeout=_DIAL_SECONDS)
    return False if has_moved else None


async def _merge_duplicates(inventory: Inventory, login: Login) -> None:
    """Merge instances that are one server under several names."""
    pairs = list(_duplicates(inventory, time.monotonic()))[:_AT_ONCE]
    verdicts = await asyncio.gather(
        *(is_same_server(name, own, login, timeout=_DIAL_SECONDS) for name, own in pairs)
    )
    for (name, own), is_same in zip(pairs, verdicts, strict=True):
        now = time.monotonic()
        if is_same:
            inventory.add_name(name, own, now)
        else:
            until = now + (_AGAIN_SECONDS if is_same is None else _DISTINCT_SECONDS)
            inventory.names.mark_distinct(name, own, until)


def _duplicates(inventory: Inventory, now: float) -> Iterator[_Pair]:
    """Pairs of instances that may be one server: the name to drop, and the name to keep."""
    groups = inventory.possible_duplicates(now)
    if not groups:
        return
    clusters = inventory.topology(now).clusters
    identities = [identity for one in clusters if (identity := inventory.identity(one.id)) is not None]
    masters = {key for identity in identities for key in (identity.master_key, *identity.deposed)}
    for group in groups:
        ordered = sorted(group, key=lambda one: _preference(inventory, one, group, masters))
        own = ordered[0].key
        for one in ordered[1:]:
            if one.key not in masters and not inventory.names.are_distinct(one.key, own, now):
                yield one.key, own


def _preference(
    inventory: Inventory, one: Instance, group: tuple[Instance, ...], masters: set[InstanceKey]
) -> tuple[object, ...]:
    """Sorted first: masters of clusters, then the name that the configuration wants, then one that is not
    merely reported."""
    policy = inventory.policy.names
    own_names = {own_name(each.key, each.reported_hostname, each.reported_host, policy) for each in group}
    is_reported = one.key.hostname.casefold() == one.reported_host.casefold()
    return one.key not in masters, one.key not in own_names, is_reported, one.key
