"""Defines the interface between the change runner and each kind of change."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol

from services.changes.cluster_locks import ClusterLock
from services.changes.cluster_states import State, cluster_state_key
from services.changes.cluster_view import ClusterView, FreshViews
from services.changes.environment import Environment
from services.changes.hooks import ChangeHooks
from services.changes.journal.store_journal import StoreJournal
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.config import EffectiveSettings
from services.integrations.publish.hook_commands import HookKind
from services.integrations.publish.hook_context import HookContext
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AnalysisEntry, JournalEntry, Recovery
from services.model.writer_change import WriterChange
from services.store.recoveries import RecoveryOutcome


class ChangeObserver(FreshViews, Protocol):
    """Receives notifications about running changes. The Leader actor forwards them."""

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """Report a promotion, so that the cluster id moves to the new master."""
        ...

    def announce_writer(self, change: WriterChange) -> None:
        """Tell the HAProxy agent, without waiting. If the notice is lost, the agent follows the polls."""
        ...

    def set_write_state(self, key: InstanceKey, is_writable: bool) -> None:
        """Report that an operator's command has made a server writable or read-only."""
        ...

    async def require_gtids(self, master: InstanceKey, gtids: str) -> None:
        """Add to the required GTIDs of the cluster record, and store it. Raises NodeError or StoreError."""
        ...

    async def forget(self, key: InstanceKey) -> None:
        """Stop monitoring a server, with its stored tags already in effect. Raises NodeError."""
        ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        """Request a new poll of the servers that were changed."""
        ...

    def poll_again(self, key: InstanceKey) -> None:
        """Poll a server and its replicas immediately, and have the result analyzed."""
        ...


@dataclass(frozen=True, slots=True)
class Registration:
    """The values under which a change is registered in the store."""

    entry: AnalysisEntry
    type: str
    recovery_type: str


@dataclass(slots=True, kw_only=True)
class ChangeRun:
    """The context of a registered change that is being executed or resumed."""

    recovery: Recovery
    settings: EffectiveSettings
    lock: ClusterLock
    journal: StoreJournal
    env: Environment
    hooks: ChangeHooks | None = None
    is_cancellable: bool = False
    began: float

    @property
    def subject(self) -> InstanceKey:
        return self.recovery.analysis_entry.analyzed_instance_key

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.began


@dataclass(frozen=True, slots=True, kw_only=True)
class Conclusion:
    """The outcome of a change, and the follow-up work that it requires."""

    outcome: RecoveryOutcome
    summary: str
    warning: str = ""
    """The part of a failover's summary that its reply repeats."""
    """A one-line summary for the audit log and the event log."""
    refusal: str
    """The error message for the caller, or "" if the change succeeded."""
    for_hooks: ChangeResult | None
    """The result to pass to the post-change hooks, or None to skip them."""
    afterwards: Callable[[], Awaitable[None]]
    """A callback that runs after the outcome is stored, while the cluster is still locked."""
    blocks: bool = False
    """Whether the change blocks automatic recoveries for ``RecoveryPeriodBlockSeconds``."""
    event: str = "recovery"


Resume = Callable[[ChangeRun, Sequence[JournalEntry]], Awaitable[Conclusion]]
"""Completes an interrupted change from its journal, or rolls it back."""


class Change(ABC):
    """A failover, repair or operation. The runner calls the methods in the order of their definition."""

    state: State
    """The state that the cluster enters when the change locks it."""
    is_automatic = False
    skips_hooks = False
    hooks_before: Sequence[HookKind] = ()
    successor = NO_KEY
    """The new master, if it is known before the hooks run."""
    sessions: Sessions | None = None
    """The MySQL sessions to use, if they were opened in advance."""

    def __init__(self, view: ClusterView, subject: InstanceKey, title: str) -> None:
        self.view, self.subject, self.title = view, subject, title

    @property
    def cluster_ids(self) -> Sequence[str]:
        return [cluster_state_key(self.view.cluster)]

    @abstractmethod
    def scope(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that wraps all later calls. It is entered with the cluster locked."""

    @abstractmethod
    async def confirm(self) -> Registration:
        """Check that the change is still needed, and raise ChangeRefusedError if it is not."""

    @abstractmethod
    def hook_facts(self, recovery: Recovery) -> HookContext | None:
        """Return the context to pass to the hooks, or None if the change has no hooks."""

    @abstractmethod
    async def begin(self, run: ChangeRun) -> None:
        """Record the reason for the change, or raise ChangeRefusedError to veto it."""

    @abstractmethod
    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        """Reread the cluster after the hooks have run. Raise ChangeRefusedError to veto the change."""

    @abstractmethod
    async def execute(self, run: ChangeRun) -> Conclusion:
        """Execute and verify the plan, and roll it back if it fails."""

    @abstractmethod
    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        """Return the conclusion of a vetoed change. The runner calls this instead of ``execute``."""
