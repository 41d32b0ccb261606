"""The only place where tests construct a `Coordinator`. Every part has a default that a test can replace."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from services.changes.cluster_view import ClusterView
from services.config import Settings, settings_for_demo
from services.model.keys import InstanceKey
from services.mysql.session import LeaderLease
from services.recovery.coordinator import Coordinator, Observer
from services.store.store import Store
from tests.support.changes.fakes import FakeLease


class RecordingObserver:
    """An observer that records the coordinator's messages and poll requests, and contacts no server."""

    def __init__(self) -> None:
        self.messages: list[str] = []
        self.polled: list[InstanceKey] = []

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None:
        self.messages.append(f"{kind}: {message}")

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        self.messages.append(f"promoted: {successor} in place of {failed}")

    def identified(self, master: InstanceKey, message: str) -> None:
        self.messages.append(f"identified: {message}")

    def witnessed(self, master: InstanceKey, failed: bool = True) -> None:
        self.messages.append(f"witnessed: {master}")

    def poll_again(self, key: InstanceKey) -> None:
        self.polled.append(key)

    def announce_writer(self, change: object) -> None: ...

    def set_write_state(self, key: InstanceKey, is_writable: bool) -> None: ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None: ...

    async def fresh_view_of(self, key: InstanceKey, others: tuple[InstanceKey, ...] = ()) -> ClusterView:
        raise NotImplementedError


def build_coordinator(
    store: Store,
    *,
    settings: Callable[[], Settings] | None = None,
    lease: Callable[[], LeaderLease | None] = FakeLease,
    observer: Observer | None = None,
    node_id: str = "token",
) -> Coordinator:
    """Return a coordinator that the caller synchronises and stops.

    By default it is the leader, and has the sandbox's settings and a `RecordingObserver`.
    """
    if settings is None:
        defaults = settings_for_demo(Path(store.database.path)).settings
        settings = lambda: defaults  # noqa: E731
    return Coordinator(store, settings, lease, observer or RecordingObserver(), ("host", node_id))


@asynccontextmanager
async def running_coordinator(folder: Path, **parts: Any) -> AsyncIterator[Coordinator]:
    """Run a coordinator on a SQLite store in the folder. ``parts`` are those of `build_coordinator`."""
    store = await Store.open(folder / "orchestray.db")
    try:
        coordinator = build_coordinator(store, **parts)
        await coordinator.synchronise()
        try:
            yield coordinator
        finally:
            await coordinator.stop()
    finally:
        await store.close()
