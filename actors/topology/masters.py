"""Reports each cluster's master to the Leader, which publishes it to key-value stores and proxies."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterable

from actors.clients import LeaderClient
from services.analysis.readers import ReaderTracker, ReadVerdicts
from services.config import Settings
from services.integrations.publish.masters import PublishedMaster, masters_to_publish
from services.model.keys import InstanceKey
from services.model.request_errors import NodeError
from services.model.topology.tree import Topology
from services.policies.integrations import publishes_masters, routes_reads


class MasterReports:
    """Sends the masters to the Leader. If they are unchanged, sends only a version, to detect a restart."""

    def __init__(self) -> None:
        self.problems: tuple[str, ...] = ()
        """The problems that the Leader has with publishing masters."""
        self.readers: ReadVerdicts = {}
        self._tracker = ReaderTracker()
        self._leader = LeaderClient()
        self._masters: tuple[PublishedMaster, ...] = ()
        self._version = ""

    def update_readers(self, topology: Topology, settings: Settings, retired: Iterable[InstanceKey]) -> bool:
        """Decide again which servers may serve reads, and return whether that has changed."""
        if not routes_reads(settings):
            return False
        readers = self._tracker.update(topology, settings.ReasonableReplicationLagSeconds, retired)
        if has_changed := readers != self.readers:
            self.readers = readers
        return has_changed

    async def send(self, topology: Topology, settings: Settings) -> None:
        if not publishes_masters(settings) and not routes_reads(settings):
            self.problems = ()
            return
        masters = masters_to_publish(topology, self.readers if routes_reads(settings) else None)
        with contextlib.suppress(NodeError):
            problems = await self._leader.masters(self._version, None) if masters == self._masters else None
            if problems is None:
                self._masters, self._version = masters, secrets.token_hex(8)
                problems = await self._leader.masters(self._version, masters)
            self.problems = problems or ()
