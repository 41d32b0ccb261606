"""Checks that the old raft cluster is down before a stopped node creates a new one."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from services.leadership.consensus.voters import majority
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.errors import RaftError
from services.leadership.raft.own_end import LocalEndpoint
from services.leadership.raft.peer import Peer


async def require_cluster_down(config: RaftConfig, others: Iterable[str]) -> None:
    """Raise RaftError if any of ``others`` has a leader, or if enough of them are up to elect one."""
    own = LocalEndpoint(config)
    await own.use_credentials(config)
    own.standing = replace(own.standing, members=frozenset())  # so that no node admits this connection
    names = sorted({*others, *config.members} - {config.node_id})
    peers = [Peer(own, name) for name in names]
    await asyncio.gather(*(peer.connect_once() for peer in peers))
    running = [peer.member for peer in peers if peer.answers]
    led = [name for name in names if name in own.refused and own.refused[name][1].has_leader]
    # A node with an empty disk is waiting to be added, and cannot elect a leader.
    empty = {
        name for name, (_, standing) in own.refused.items() if standing.is_learner or not standing.cluster
    }
    if led or len(set(running) - empty) >= majority(len(names) + 1):
        raise RaftError(
            f"nothing was changed, because a raft cluster runs on {', '.join(led or running)}. To join this "
            "node to it, empty RaftDataDir, start the node, and run "
            f"`orchestray raft add {config.node_id}`. To replace that cluster, stop all its nodes first"
        )
