"""A ``Store`` facade that proposes writes to raft and serves reads locally.

A write returns or raises the result of applying it locally. If no commit is confirmed, it raises
StoreUnavailableError (the write was not applied) or StoreTimeoutError (the outcome is unknown).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from services.leadership.raft.errors import (
    BusyError,
    CommitUnconfirmedError,
    NotLeadingError,
    ProposalLostError,
    RaftError,
)
from services.leadership.replicated_store.agreed_changes import PARTS, Operation, find_operation
from services.leadership.replicated_store.commands import encode
from services.store.errors import StoreError, StoreTimeoutError, StoreUnavailableError
from services.store.store import Store

Propose = Callable[[bytes], Awaitable[Any]]
"""A function that commits and applies a command, and returns its result. Raises StoreError."""


def make_replicated_store(store: Store, propose: Propose) -> Store:
    """Wrap a store so that the methods in PARTS go through raft. Closing either store closes both."""
    agreed = Store(store.database)
    for part in PARTS:
        if hasattr(agreed, part):
            setattr(agreed, part, _ReplicatedPart(getattr(agreed, part), part, propose))
    return agreed


class _ReplicatedPart:
    """A proxy for one part of the store. Replicated methods go through raft, and the others run locally."""

    def __init__(self, local: Any, name: str, propose: Propose) -> None:
        self._local, self._name, self._propose = local, name, propose

    def __getattr__(self, name: str) -> Any:
        operation = find_operation(self._name, name)
        return getattr(self._local, name) if operation is None else partial(self._replicate, operation)

    async def _replicate(self, operation: Operation, /, *arguments: Any, **named: Any) -> Any:
        return await self._propose(encode(operation, *arguments, **named))


def as_store_error(error: RaftError) -> StoreError:
    """Convert a raft error to a store error that shows whether the write may have been applied."""
    if isinstance(error, CommitUnconfirmedError):
        return StoreTimeoutError(f"the change may or may not have been committed: {error}")
    if isinstance(error, (NotLeadingError, BusyError, ProposalLostError)):
        return StoreUnavailableError(f"the change was not committed, so nothing was done: {error}")
    return StoreUnavailableError(f"the change could not be committed: {error}")
