"""Publishes the masters to key-value stores at once, verifies the writes, and corrects later differences.

Each store has its own task, which retries until the store is up to date, so an outage delays no other store.
A master is published only immediately after it has been confirmed to accept writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence

from services.host.host_addresses import HostAddresses
from services.integrations.publish.current_masters import CurrentMasters, wait_for_change
from services.integrations.publish.key_values import KeyValueError, KeyValueStore
from services.integrations.publish.masters import PublishedMaster, key_value_pairs, master_path

_CHECK_SECONDS = 30.0
_AGAIN_SECONDS = 2.0


class MasterPublisher:
    """Publishes masters from one event loop. ``open_stores`` creates clients from the current settings."""

    def __init__(
        self,
        masters: CurrentMasters,
        open_stores: Callable[[], Sequence[KeyValueStore]],
        prefix: Callable[[], str],
        *,
        is_leader: Callable[[], bool],
        report: Callable[[str], None],
        with_readers: Callable[[], bool] = lambda: False,
    ) -> None:
        self._with_readers = with_readers
        self._open_stores, self._prefix = open_stores, prefix
        self._is_leader, self._report = is_leader, report
        self._masters = masters
        self._addresses = HostAddresses()
        self._failing: dict[str, str] = {}  # by store

    @property
    def problems(self) -> tuple[str, ...]:
        return tuple(self._failing.values()) if self._is_leader() else ()

    async def run(self) -> None:
        """Keep all stores up to date until cancelled."""
        await asyncio.gather(*map(self._sync_forever, self._open_stores()))

    async def _sync_forever(self, store: KeyValueStore) -> None:
        try:
            with self._masters.subscribe() as changed:
                while True:
                    changed.clear()
                    is_done = not self._is_leader() or await self._sync_once(store)
                    await wait_for_change(changed, _CHECK_SECONDS if is_done else _AGAIN_SECONDS)
        finally:
            await store.close()

    async def submit(self, masters: Iterable[PublishedMaster]) -> Mapping[str, str]:
        """Write these masters to every store, regardless of its contents, and return the written pairs.

        Raise KeyValueError if a store fails. The other stores are still updated.
        """
        stores, wanted, failures = self._open_stores(), dict[str, str](), dict[str, str]()
        try:
            for master in masters:
                if not master.is_verified or (stores and not await self._masters.confirm(master.key)):
                    continue
                pairs = await self._key_value_pairs(master)
                wanted.update(pairs)
                for store in (store for store in stores if store.name not in failures):
                    try:
                        await store.write(pairs)
                    except KeyValueError as error:
                        failures[store.name] = f"{store.name} {error}"
        finally:
            for store in stores:
                await store.close()
        if failures:
            raise KeyValueError("; ".join(failures.values()))
        return wanted

    async def _sync_once(self, store: KeyValueStore) -> bool:
        """Update one store, report any failure, and return whether the store is up to date."""
        try:
            is_done = await self._write_outdated(store)
        except KeyValueError as error:
            failure = str(error)
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            failure = f"sent an unexpected response ({type(error).__name__})"
        else:
            if self._failing.pop(store.name, ""):
                self._report(f"{store.name} is up to date again")
            return is_done
        text = f"{store.name} {failure}: clients that look up the master there may get a stale address"
        if self._failing.get(store.name) != text:
            self._failing[store.name] = text
            self._report(text)
        return False

    async def _write_outdated(self, store: KeyValueStore) -> bool:
        """Write the masters that are missing or outdated, and return whether all of them were written."""
        # Keep the trailing slash, because access is often granted on exactly that prefix.
        prefix, written, is_done = f"{self._prefix().strip('/')}/".lstrip("/"), dict[str, str](), True
        stored = await store.read(prefix)
        masters = [master for master in self._masters.by_cluster().values() if master.is_verified]
        await self._addresses.look_up(*(master.key.hostname for master in masters))
        for master in masters:
            pairs = await self._key_value_pairs(master)
            if pairs.items() <= stored.items():
                continue
            is_writable = await self._masters.confirm(master.key)
            if is_writable and self._is_leader() and self._masters.get(master.cluster_id) == master:
                await store.write(pairs)
                written.update(pairs)
            else:
                is_done = False
        if self._with_readers():
            written |= await self._write_readers(store, {**stored, **written})
        if written and (lost := written.items() - (await store.read(prefix)).items()):
            raise KeyValueError(f"did not keep the value written to {min(lost)[0]}")
        return is_done

    async def _write_readers(self, store: KeyValueStore, stored: Mapping[str, str]) -> dict[str, str]:
        """Update the readers of the published clusters, even while their master is down."""
        written = {}
        for master in self._masters.by_cluster().values():
            top, value = master_path(master, self._prefix()), ",".join(map(str, sorted(master.readers)))
            path = f"{top}/readers"
            if master.are_readers_known and top in stored and stored.get(path) != value and self._is_leader():
                await store.write({path: value})
                written[path] = value
        return written

    async def _key_value_pairs(self, master: PublishedMaster) -> Mapping[str, str]:
        await self._addresses.look_up(master.key.hostname)
        return key_value_pairs(master, self._prefix(), self._addresses.known(master.key.hostname))
