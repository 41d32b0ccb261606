"""Removes the tag of a replica that did not reconnect after a restart, once it replicates again."""

from __future__ import annotations

from collections.abc import Mapping

from services.host.times import add_seconds
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.tags import FAILED_RECONNECT, TagTerm
from services.store.tags_and_pools import TagStore

_POLL_SECONDS = 2.0
"""A poll that ended this soon after the failure may have begun before the restart."""


async def untag_reconnected(
    tagged: Mapping[InstanceKey, str], known: Mapping[InstanceKey, Instance], store: TagStore
) -> dict[InstanceKey, str]:
    """Return the tags that remain. Raises StoreError."""
    left = set(tagged)
    for key, failed_at in tagged.items():
        if key in known and _has_reconnected(known[key], failed_at):
            left.difference_update(await store.remove(TagTerm(FAILED_RECONNECT, failed_at), key=key))
    return {key: tagged[key] for key in left}


def _has_reconnected(server: Instance, failed_at: str) -> bool:
    if server.last_check_outcome is not CheckOutcome.OK:
        return False
    is_later = add_seconds(server.last_seen_timestamp, -_POLL_SECONDS) >= failed_at
    return is_later and (server.receiver_state is ThreadState.RUNNING or not server.is_replica)
