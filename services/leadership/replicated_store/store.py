"""The store of a raft member for its callers: changes are proposed to raft, reads are local.

A proposed change returns, or raises, what it did when it was applied here. If it was not committed, it raises
StoreUnavailableError (nothing was done) or StoreTimeoutError (it may have been).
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
from services.leadership.replicated_store.agreed_changes import PARTS, Operation, operation_of
from services.leadership.replicated_store.commands import encode
from services.store.errors import StoreError, StoreTimeoutError, StoreUnavailableError
from services.store.store import Store

__all__ = ["Propose", "agreed_store", "as_store_error"]

Propose = Callable[[bytes], Awaitable[Any]]
"""Have a command committed and applied; returns the result. Raises StoreError."""


def agreed_store(store: Store, propose: Propose) -> Store:
    """The same store, with the changes in `operations` proposed to raft. Closing one closes both."""
    agreed = Store(store.database)
    for part in PARTS:
        if hasattr(agreed, part):
            setattr(agreed, part, _Part(getattr(agreed, part), part, propose))
    return agreed


class _Part:
    """One part of the store. Methods that are not in `operations` are those of the local part."""

    def __init__(self, local: Any, name: str, propose: Propose) -> None:
        self._local, self._name, self._propose = local, name, propose

    def __getattr__(self, name: str) -> Any:
        operation = operation_of(self._name, name)
        return getattr(self._local, name) if operation is None else partial(self._agree, operation)

    async def _agree(self, operation: Operation, /, *arguments: Any, **named: Any) -> Any:
        return await self._propose(encode(operation, *arguments, **named))


def as_store_error(error: RaftError) -> StoreError:
    """Keeps the difference that matters to callers: nothing was done, or that is not known."""
    if isinstance(error, CommitUnconfirmedError):
        return StoreTimeoutError(f"whether it was agreed on is not known: {error}")
    if isinstance(error, (NotLeadingError, BusyError, ProposalLostError)):
        return StoreUnavailableError(f"not agreed on, nothing was done: {error}")
    return StoreUnavailableError(f"it could not be agreed on: {error}")
