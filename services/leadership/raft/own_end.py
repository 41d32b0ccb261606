"""The credentials and announced status that a member's connections share. Both can change at runtime."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from services.host.clock import boottime
from services.leadership.raft.admission import AnnouncedStatus, must_yield, supersedes, why_not_admitted
from services.leadership.raft.channel import Channel
from services.leadership.raft.config import RaftConfig
from services.leadership.raft.credentials import (
    Credentials,
    load_credentials,
    read_tls_files,
    verify_own_certificate,
)
from services.leadership.raft.errors import NotAdmittedError

_RIVAL_SECONDS = 5.0


class LocalEndpoint:
    """The local side of all raft connections. Call ``use_credentials`` before the first one.

    ``superseded`` is called with the id of any peer that has run disaster recovery without this member.
    """

    credentials: Credentials

    def __init__(self, config: RaftConfig, superseded: Callable[[str], None] = lambda member: None) -> None:
        self.config = config
        self.standing = AnnouncedStatus(members=frozenset(config.members))
        self.is_ready = asyncio.Event()
        """Set once ``standing`` has been loaded from the log. No connections are made until then."""
        self._loaded_from: tuple[object, ...] | None = None
        self._loading = asyncio.Lock()  # so that the latest configuration is loaded last
        self._on_superseded = superseded
        self.refused: dict[str, tuple[float, AnnouncedStatus]] = {}
        """The time and the announced status of the last refusal of each configured or former member."""

    async def use_credentials(self, config: RaftConfig) -> bool:
        """Load the secrets and TLS files from ``config``, and return whether they have changed.

        Raises RaftConfigurationError. A working certificate is never replaced by one that peers would refuse.
        """
        async with self._loading:
            source = config.secrets, read_tls_files(config.tls)
            if source == self._loaded_from:
                return False
            if self._loaded_from is not None:
                verify_own_certificate(config)
            self.credentials = await asyncio.to_thread(load_credentials, config)
            self.config = replace(
                self.config, secret=config.secret, second_secret=config.second_secret, tls=config.tls
            )
            self._loaded_from = source
            return True

    def refusal(self, channel: Channel) -> str:
        return why_not_admitted(self.config.node_id, self.standing, channel.member, channel.standing)

    def admit(self, channel: Channel) -> None:
        """Raise NotAdmittedError unless the authenticated peer belongs to this cluster."""
        if supersedes(channel.member, channel.standing, self.standing):
            self._on_superseded(channel.member)
        if reason := self.refusal(channel):
            self.refused[channel.member] = boottime(), channel.standing
            raise NotAdmittedError(channel.member, reason)

    def rival_cluster_error(self) -> str:
        """Return an error message if this member must yield to another working cluster, or else ""."""
        me, oldest = self.config.node_id, boottime() - _RIVAL_SECONDS
        for member, (at, theirs) in self.refused.items():
            if at > oldest and member in self.config.members and must_yield(me, self.standing, theirs):
                return (
                    f"{member} is in another working raft cluster, so this node cannot be the leader: stop "
                    "the nodes with the obsolete log, empty their RaftDataDir, and run `orchestray raft add`"
                )
        return ""
