"""Persists cluster records in the store, so that they survive a leader change."""

from __future__ import annotations

import asyncio
import time
from itertools import islice

import structlog

from services.cluster_record.stored_format import decode_record, encode_record
from services.model.keys import InstanceKey
from services.monitoring.cluster_record_tracker import ClusterRecordTracker
from services.store.cluster_records import ClusterRecordStore
from services.store.errors import StoreError

_RECORDS_PER_WRITE = 100
_CHARACTERS_PER_WRITE = 200_000  # a raft entry has a size limit

_log = structlog.get_logger(__name__)


class ClusterRecordSync:
    def __init__(self, store: ClusterRecordStore, tracker: ClusterRecordTracker) -> None:
        self._store, self._tracker = store, tracker
        self._stored: dict[str, int] = {}  # hash of each record's JSON, as last read or written
        self._is_current = False
        self._lock = asyncio.Lock()

    async def read(self, *, is_leader: bool) -> None:
        """Load the records that changed in the store. The leader reads only once. Raises StoreError."""
        if is_leader and self._is_current:
            return
        async with self._lock:
            for cluster_id, text in (await self._store.load()).items():
                if self._stored.get(cluster_id) != hash(text):
                    self._stored[cluster_id] = hash(text)
                    try:
                        self._tracker.adopt(cluster_id, decode_record(text))
                    except ValueError as error:  # the next polls rebuild the record
                        _log.warning("a cluster record is unreadable", cluster=cluster_id, reason=str(error))
            self._is_current = is_leader

    def mark_all_unsaved(self) -> None:
        self._tracker.unsaved.update(dict.fromkeys(self._tracker.records))

    async def write(self) -> None:
        """Store the next batch of changed records, oldest change first. Only the leader calls this."""
        tracker = self._tracker
        if self._lock.locked():
            return
        try:
            await self.read(is_leader=True)
            async with self._lock:
                batch, size = {}, 0
                for cluster_id in islice(tracker.unsaved, _RECORDS_PER_WRITE):
                    if size < _CHARACTERS_PER_WRITE:
                        batch[cluster_id] = (
                            tracker.records[cluster_id],
                            encode_record(tracker.records[cluster_id]),
                        )
                        size += len(batch[cluster_id][1])
                if batch:
                    await self._store.put([(cluster_id, text) for cluster_id, (_, text) in batch.items()])
                for cluster_id, (record, text) in batch.items():
                    self._stored[cluster_id] = hash(text)
                    if tracker.records.get(cluster_id) is record:
                        tracker.unsaved.pop(cluster_id, None)
        except StoreError as error:
            _log.warning("failed to store cluster records", reason=str(error))

    async def require(self, master: InstanceKey, gtids: str) -> None:
        """Add to a cluster's required GTIDs, and store its record at once. Raises StoreError."""
        await self.read(is_leader=True)
        async with self._lock:
            if cluster_id := self._tracker.require(master, gtids, time.monotonic()):
                text = encode_record(self._tracker.records[cluster_id])
                await self._store.put([(cluster_id, text)])
                self._stored[cluster_id] = hash(text)
