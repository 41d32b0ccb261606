"""Sets up the Leader actor's integrations that direct clients to masters: key-value stores and ProxySQL."""

from __future__ import annotations

import uuid
from collections.abc import Callable

from services.config import Settings
from services.host.times import utc_now
from services.integrations.proxies.proxysql import ProxySQL
from services.integrations.publish.current_masters import CurrentMasters
from services.integrations.publish.master_publisher import MasterPublisher
from services.integrations.publish.masters import PublishedMaster
from services.integrations.publish.webhook_messages import ReadersChange
from services.integrations.publish.webhooks import Webhooks
from services.model.keys import InstanceKey
from services.mysql.connection import Connection
from services.mysql.dialect import dialect_for
from services.mysql.errors import MySQLError
from services.mysql.protocol.column_values import flag
from services.policies.integrations import key_value_stores, webhook_policy
from services.policies.logins import polling_login
from services.store.errors import StoreError
from services.store.store import Store

_CONFIRM_SECONDS = 1.5


class Publishing:
    """Publishes the current masters. Runs on the leader's event loop."""

    def __init__(
        self,
        store: Store,
        settings: Callable[[], Settings],
        *,
        is_leader: Callable[[], bool],
        report: Callable[[str], None],
    ) -> None:
        self._store, self._settings, self._report = store, settings, report
        self._refused: dict[InstanceKey, str] = {}
        self._version = ""
        self.masters = CurrentMasters(self._confirm_writable)
        self.proxysql = ProxySQL(
            settings,
            self.masters,
            is_leader=lambda: is_leader() and not settings().ObserveOnly,
            report=report,
        )
        self.key_values = MasterPublisher(
            self.masters,
            lambda: key_value_stores(settings()),
            lambda: settings().KVClusterMasterPrefix,
            is_leader=is_leader,
            report=report,
            with_readers=lambda: settings().PublishReaders,
        )
        self._is_leader = is_leader
        self.webhooks = Webhooks(lambda: webhook_policy(settings()), report)
        self._announced: dict[str, frozenset[InstanceKey]] = {}

    def reported(self, version: str, masters: tuple[PublishedMaster, ...] | None) -> tuple[str, ...] | None:
        """Apply a report from Topology, in which ``masters`` is None if unchanged, and return any publishing
        problems. Return None if the version is unknown, in which case the full report must be sent."""
        if masters is not None:
            self._version = version
            self.masters.reported(masters)
        self._announce_readers()
        return (*self.key_values.problems, *self.proxysql.problems) if version == self._version else None

    def _announce_readers(self) -> None:
        """Send a webhook for each changed set of readers. A new leader sends all of them."""
        if not (self._settings().PublishReaders and self._is_leader()):
            self._announced.clear()
            return
        for cluster_id, master in self.masters.by_cluster().items():
            is_new = master.are_readers_known and self._announced.get(cluster_id) != master.readers
            if is_new and self.webhooks.has_room:
                self._announced[cluster_id] = master.readers
                readers = tuple(map(str, sorted(master.readers)))
                self.webhooks.send(
                    ReadersChange(
                        id=uuid.uuid4().hex,
                        at=utc_now(),
                        cluster=master.name,
                        cluster_id=cluster_id,
                        readers=readers,
                    )
                )

    async def _confirm_writable(self, key: InstanceKey) -> bool:
        why, before = await self._why_not_publish(key), self._refused.pop(key, "")
        if why:
            self._refused[key] = why
            if why != before:
                self._report(f"{key} is not published as a master: {why}")
        return not why

    async def _why_not_publish(self, key: InstanceKey) -> str:
        """Return why a server must not be published, or "". A deposed master may be writable until fenced."""
        try:
            connection = await Connection.open(key, polling_login(self._settings()), timeout=_CONFIRM_SECONDS)
            try:
                ((row,),) = await connection.query("SELECT @@version AS version", timeout=_CONFIRM_SECONDS)
                query = f"SELECT {dialect_for(str(row['version'])).is_read_only} AS closed"
                ((row,),) = await connection.query(query, timeout=_CONFIRM_SECONDS)
            finally:
                await connection.close()
            deposed = await self._store.clusters.deposed_masters()
        except (MySQLError, StoreError) as error:
            return str(error)
        if any(master.key == key for master in deposed):
            return "it is deposed"
        return "it is read-only" if flag(row["closed"]) else ""
