"""What a kind of change supplies to the runner, and what it gets from it."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Protocol

from services.changes.cluster_locks import ClusterLock
from services.changes.cluster_states import State, name_of
from services.changes.cluster_view import ClusterView, FreshViews
from services.changes.environment import Environment
from services.changes.hooks import HooksOfRecovery
from services.changes.journal.store_journal import StoreJournal
from services.changes.results import ChangeResult
from services.changes.sessions import Sessions
from services.config import EffectiveSettings
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.hooks import HookKind
from services.model.keys import NO_KEY, InstanceKey
from services.model.records.recoveries import AnalysisEntry, JournalEntry, Recovery
from services.store.recoveries import RecoveryOutcome

__all__ = ["Change", "ChangeObserver", "ChangeRun", "Conclusion", "Registration", "Resume"]


class ChangeObserver(FreshViews, Protocol):
    """Receives what happens: the Leader actor passes it on."""

    def event(self, kind: str, message: str, instance: InstanceKey, cluster: str) -> None: ...

    def promoted(self, cluster_id: str, failed: InstanceKey, successor: InstanceKey) -> None:
        """The cluster has another master: its identity goes with it, from now on."""
        ...

    def changed(self, keys: tuple[InstanceKey, ...]) -> None:
        """These servers were changed: poll them again."""
        ...

    def poll_again(self, key: InstanceKey) -> None:
        """Poll this server and its replicas now, and have the result considered."""
        ...


@dataclass(frozen=True, slots=True)
class Registration:
    """How the store lists a change."""

    entry: AnalysisEntry
    type: str
    recovery_type: str


@dataclass(slots=True, kw_only=True)
class ChangeRun:
    """A registered change while it is carried out or resumed."""

    recovery: Recovery
    settings: EffectiveSettings
    lock: ClusterLock
    journal: StoreJournal
    env: Environment
    hooks: HooksOfRecovery | None = None
    is_cancellable: bool = False
    began: float = field(default_factory=time.monotonic)

    @property
    def subject(self) -> InstanceKey:
        return self.recovery.analysis_entry.analyzed_instance_key

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.began


@dataclass(frozen=True, slots=True, kw_only=True)
class Conclusion:
    """How a change ended."""

    outcome: RecoveryOutcome
    summary: str
    """One line, for the audit and the events."""
    refusal: str
    """The error for the caller; "" if the change was made."""
    for_hooks: ChangeResult | None
    """None: no hooks follow."""
    afterwards: Callable[[], Awaitable[None]]
    """Runs once the store has the outcome, while the cluster is still locked."""
    blocks: bool = False
    """It blocks automatic recoveries for ``RecoveryPeriodBlockSeconds``."""
    event: str = "recovery"


Resume = Callable[[ChangeRun, Sequence[JournalEntry]], Awaitable[Conclusion]]
"""Completes an interrupted change from its journal, or rolls it back."""


class Change(ABC):
    """One failover, repair or operation. The methods are in the order in which the runner calls them."""

    state: State
    """The state in which it locks its cluster."""
    is_automatic = False
    skips_hooks = False
    hooks_before: Sequence[HookKind] = ()
    successor = NO_KEY
    """If it is known before the hooks run."""
    sessions: Sessions | None = None
    """If they were opened in advance."""

    def __init__(self, view: ClusterView, subject: InstanceKey, title: str) -> None:
        self.view, self.subject, self.title = view, subject, title

    @property
    def cluster_ids(self) -> Sequence[str]:
        return [name_of(self.view.cluster)]

    @abstractmethod
    def scope(self) -> AbstractAsyncContextManager[None]:
        """Surrounds all that follows, under the lock."""

    @abstractmethod
    async def confirm(self) -> Registration:
        """Check that the change is still needed. Raises ChangeRefusedError."""

    @abstractmethod
    def hook_facts(self, recovery: Recovery) -> HookContext | None:
        """None if it has no hooks."""

    @abstractmethod
    async def begin(self, run: ChangeRun) -> None:
        """Note why the change is made. Raises ChangeRefusedError to veto it."""

    @abstractmethod
    async def refresh(self, run: ChangeRun, hook_seconds: float) -> None:
        """Read the cluster again, because hooks have run. Raises ChangeRefusedError to veto the change."""

    @abstractmethod
    async def execute(self, run: ChangeRun) -> Conclusion:
        """Run the plan, which verifies itself and is rolled back if it fails."""

    @abstractmethod
    def vetoed(self, run: ChangeRun, why: str) -> Conclusion:
        """In place of ``execute``."""
