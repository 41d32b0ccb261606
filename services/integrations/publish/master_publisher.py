"""Keeps the masters in key-value stores: written at once, read back, repaired when found different.

Each store is served for itself, so that one that is down delays no other; it is tried again until it has all.
A master is written only after it was seen to take writes, a moment before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence

from services.integrations.publish.current_masters import CurrentMasters, next_change
from services.integrations.publish.host_addresses import HostAddresses
from services.integrations.publish.key_values import KeyValueError, KeyValueStore
from services.integrations.publish.masters import PublishedMaster, pairs_of

__all__ = ["MasterPublisher"]

_CHECK_SECONDS = 30.0
_AGAIN_SECONDS = 2.0


class MasterPublisher:
    """Belongs to one event loop. ``open_stores`` makes the stores of the settings in force."""

    def __init__(
        self,
        masters: CurrentMasters,
        open_stores: Callable[[], Sequence[KeyValueStore]],
        prefix: Callable[[], str],
        *,
        acts: Callable[[], bool],
        report: Callable[[str], None],
    ) -> None:
        self._open_stores, self._prefix = open_stores, prefix
        self._acts, self._report = acts, report
        self._masters = masters
        self._addresses = HostAddresses()
        self._failing: dict[str, str] = {}  # by store

    @property
    def problems(self) -> tuple[str, ...]:
        return tuple(self._failing.values()) if self._acts() else ()

    async def run(self) -> None:
        """For ever."""
        await asyncio.gather(*map(self._serve, self._open_stores()))

    async def _serve(self, store: KeyValueStore) -> None:
        try:
            with self._masters.following() as changed:
                while True:
                    changed.clear()
                    is_done = not self._acts() or await self._keep(store)
                    await next_change(changed, _CHECK_SECONDS if is_done else _AGAIN_SECONDS)
        finally:
            await store.close()

    async def submit(self, masters: Iterable[PublishedMaster]) -> Mapping[str, str]:
        """Write these masters, whatever the stores have. Returns the pairs.

        Raises KeyValueError if a store did not take them; the others have them then.
        """
        stores, wanted, failures = self._open_stores(), dict[str, str](), dict[str, str]()
        try:
            for master in masters:
                if not master.is_verified or (stores and not await self._masters.confirm(master.key)):
                    continue
                pairs = await self._pairs(master)
                wanted.update(pairs)
                for store in (one for one in stores if one.name not in failures):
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

    async def _keep(self, store: KeyValueStore) -> bool:
        """Have this store as it should be. Returns whether it is."""
        try:
            is_done = await self._write_differing(store)
        except KeyValueError as error:
            failure = str(error)
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            failure = f"sent what is not understood ({type(error).__name__})"
        else:
            if self._failing.pop(store.name, ""):
                self._report(f"{store.name} has all masters again")
            return is_done
        text = f"{store.name} {failure}: clients that read masters there may use a dead one"
        if self._failing.get(store.name) != text:
            self._failing[store.name] = text
            self._report(text)
        return False

    async def _write_differing(self, store: KeyValueStore) -> bool:
        """Returns whether all that differed could be written."""
        # With its slash, because rights are often granted on just that prefix.
        prefix, written, is_done = f"{self._prefix().strip('/')}/".lstrip("/"), dict[str, str](), True
        found = await store.read(prefix)
        masters = [one for one in self._masters.by_cluster().values() if one.is_verified]
        await self._addresses.look_up(*(one.key.hostname for one in masters))
        for master in masters:
            pairs = await self._pairs(master)
            if pairs.items() <= found.items():
                continue
            is_open = await self._masters.confirm(master.key)
            if is_open and self._acts() and self._masters.get(master.cluster_id) == master:
                await store.write(pairs)
                written.update(pairs)
            else:
                is_done = False
        if written and (lost := written.items() - (await store.read(prefix)).items()):
            raise KeyValueError(f"returns another value of {min(lost)[0]} than was written")
        return is_done

    async def _pairs(self, master: PublishedMaster) -> Mapping[str, str]:
        await self._addresses.look_up(master.key.hostname)
        return pairs_of(master, self._prefix(), self._addresses.known(master.key.hostname))
