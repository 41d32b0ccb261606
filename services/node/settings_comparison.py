"""Finds raft members that would treat a cluster differently once they lead. Only digests are exchanged."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from services.config import FrozenMap, Secret, Settings
from services.config.cluster_settings import BY_CLUSTER
from services.config.hook_commands import HOOK_KEYS
from services.config.settings import KEYS
from services.leadership.raft.node import RaftNode
from services.model.node_fault import Impairment
from services.model.plurals import name_list
from services.version import VERSION

SETTINGS_QUERY = b"settings"
_KEYS = (
    *BY_CLUSTER,
    "RecoverMasterClusterFilters",
    "RecoverIntermediateMasterClusterFilters",
    "ClusterNameToAlias",
)
_NAMED_CLUSTERS_MAX = 100
_REPLY_SECONDS = 2.0


def digests(settings: Settings) -> dict[str, str]:
    """Return a digest for each key that does not have its default, and for each cluster's own settings."""
    values = {
        name: getattr(settings, name) for name in _KEYS if getattr(settings, name) != KEYS[name].default
    }
    if len(settings.ClusterSettings) > _NAMED_CLUSTERS_MAX:
        values["ClusterSettings"] = settings.ClusterSettings
    else:
        values |= {f"ClusterSettings of {name[:80]}": own for name, own in settings.ClusterSettings.items()}
    return {
        name: hashlib.sha256(msgspec.json.encode(_comparable(name, value), order="sorted")).hexdigest()[:8]
        for name, value in values.items()
    }


def _comparable(name: str, value: object) -> object:
    if isinstance(value, FrozenMap):
        return {key: _comparable(key, item) for key, item in value.items()}
    if isinstance(value, tuple):
        return len(value) if name in HOOK_KEYS else sorted(value)  # a hook may name its own node
    return value.reveal() if isinstance(value, Secret) else value


async def compare_settings(node: RaftNode, settings: Settings) -> tuple[Impairment, ...]:
    if any(peer.version not in ("", VERSION) for peer in node.peers()):  # they have other keys and defaults
        return ()
    replies: dict[str, dict[str, str]] = {}

    def note(member: str, reply: bytes) -> bool:
        with suppress(msgspec.DecodeError):
            replies[member] = msgspec.json.decode(reply, type=dict[str, str])
        return False

    await node.query(SETTINGS_QUERY, seconds=_REPLY_SECONDS, on_reply=note)
    return tuple(_differences(digests(settings), replies))


def _differences(own: dict[str, str], replies: dict[str, dict[str, str]]) -> Iterator[Impairment]:
    for member, theirs in sorted(replies.items()):
        if names := sorted({name for name, _ in own.items() ^ theirs.items()}):
            yield Impairment(
                f"the settings of {member} differ from this node's, so a failover depends on which one "
                f"leads: {name_list(names)}",
                "give all nodes the same configuration, as `orchestray setup --via` does, and reload them",
            )
