"""The exceptions that the store raises.

StoreError
├── StoreUnusableError         an operator must fix the problem; the message says how
│   ├── StorePathError         the file is missing, a directory or inaccessible, or WAL is unsupported
│   ├── StoreAccessError       a MySQL backend denies access, or the database does not exist
│   ├── StoreCorruptError      the file is damaged or not a database
│   └── StoreSchemaError       the schema is newer, belongs to another program, or is not ready yet
├── StoreUnavailableError      a temporary failure; a retry may succeed
│   ├── StoreFullError         the disk is full
│   ├── StoreBusyError         another process held a lock for too long
│   │   └── StoreConflictError every attempt conflicted with another process's write
│   ├── StoreReadOnlyError     a MySQL backend is currently read-only
│   └── StoreTimeoutError      the call timed out, and its outcome is unknown
└── StoreRefusedError          the store is working, but the change is not allowed
    ├── ClusterBusyError       the cluster has a running recovery
    ├── ClusterBlockedError    an earlier recovery blocks automatic recoveries of the cluster
    ├── StaleTermError         a leader was elected in a newer term
    ├── MasterChangedError     the cluster's master is not the expected server
    └── UnknownRecoveryError   no recovery has the given uid
"""

from __future__ import annotations

from typing import Any

from services.model.keys import InstanceKey
from services.model.records.recoveries import Recovery


class StoreError(Exception):
    """Base class of store errors. The message names the file or backend and, if possible, the fix."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the error with its attributes, because most subclass constructors do not take a message."""
        return _unpickle_error, (type(self), self.args, self.__dict__)


def _unpickle_error(kind: type[StoreError], arguments: tuple[Any, ...], state: dict[str, Any]) -> StoreError:
    error = kind.__new__(kind, *arguments)
    error.args = arguments
    error.__dict__.update(state)
    return error


class StoreUnusableError(StoreError):
    """The store cannot be used until an operator fixes it. Retrying does not help."""


class StorePathError(StoreUnusableError):
    """The SQLite file cannot be opened at the configured path."""


class StoreAccessError(StoreUnusableError):
    """The backend denies the account access to the server or to the database."""


class StoreCorruptError(StoreUnusableError):
    """The file is damaged or is not a database."""


class StoreSchemaError(StoreUnusableError):
    """The tables do not match the schema that this version of orchestray needs."""


class StoreUnavailableError(StoreError):
    """The store is temporarily unavailable. A retry may succeed."""


class StoreFullError(StoreUnavailableError):
    """The disk is full. Nothing was written."""


class StoreBusyError(StoreUnavailableError):
    """Another process kept the store locked for too long. Nothing was written."""


class StoreConflictError(StoreBusyError):
    """Every attempt conflicted with another process, possibly on another server. Nothing was written."""


class StoreReadOnlyError(StoreUnavailableError):
    """The backend is read-only at the moment. Nothing was written."""


class StoreTimeoutError(StoreUnavailableError):
    """The store did not respond within the time limit. The outcome of a write is unknown."""


class StoreRefusedError(StoreError):
    """The store is working, but does not allow this change."""


class ClusterBusyError(StoreRefusedError):
    """The cluster is locked by the recovery in ``running``."""

    def __init__(self, running: Recovery) -> None:
        entry = running.analysis_entry
        super().__init__(
            f"cluster {entry.cluster_name} has a running recovery: id {running.id}, uid {running.uid}, "
            f"{entry.analysis} of {entry.analyzed_instance_key}, since {running.recovery_start_timestamp}"
        )
        self.running = running


class ClusterBlockedError(StoreRefusedError):
    """Automatic recovery of the cluster is still blocked by the finished recovery in ``blocking``."""

    def __init__(self, blocking: Recovery) -> None:
        entry = blocking.analysis_entry
        super().__init__(
            f"cluster {entry.cluster_name} was recovered at {blocking.recovery_end_timestamp} and is "
            f"blocked for automatic recovery until {blocking.blocked_until}: acknowledge recovery "
            f"{blocking.id} to lift the block earlier"
        )
        self.blocking = blocking


class StaleTermError(StoreRefusedError):
    """Another node is the leader, so the caller must stop making changes."""

    def __init__(self, term: int, newest: int) -> None:
        super().__init__(f"term {term} is over: a leader was elected in term {newest}")
        self.term = term
        self.newest = newest


class MasterChangedError(StoreRefusedError):
    def __init__(self, cluster_id: str, expected: InstanceKey, found: InstanceKey) -> None:
        super().__init__(f"cluster {cluster_id} has master {found}, not {expected} as expected")
        self.cluster_id = cluster_id
        self.expected = expected
        self.found = found


class UnknownRecoveryError(StoreRefusedError):
    def __init__(self, uid: str) -> None:
        super().__init__(f"no recovery with uid {uid}")
        self.uid = uid


# SQLite's primary result codes (https://www.sqlite.org/rescode.html)
_BUSY, _LOCKED, _READONLY, _INTERRUPT = 5, 6, 8, 9
_CORRUPT, _FULL, _CANTOPEN, _NOTADB = 11, 13, 14, 26


_DAMAGED = (
    StoreCorruptError,
    "the store {path} is damaged or not a database ({error}): move it away, then restore a backup or start "
    "empty; an empty store rediscovers servers from the seeds, but registrations and the audit log are lost",
)
_LOCK_ERROR = (StoreBusyError, "the store {path} is locked by another process ({error})")
_ERROR_OF_CODE: dict[int, tuple[type[StoreError], str]] = {
    _CORRUPT: _DAMAGED,
    _NOTADB: _DAMAGED,
    _BUSY: _LOCK_ERROR,
    _LOCKED: _LOCK_ERROR,
    _FULL: (StoreFullError, "the store {path} is out of disk space: free space on its disk"),
    _CANTOPEN: (
        StorePathError,
        "the store {path} cannot be opened: check the write permissions of the file and its directory",
    ),
    _READONLY: (
        StorePathError,
        "the store {path} is not writable: check the write permissions of the file and its directory",
    ),
    _INTERRUPT: (StoreTimeoutError, "a statement on the store {path} took too long and was interrupted"),
}
_DEFAULT_ERROR = (StoreUnavailableError, "the store {path} failed: {error}")


def from_sqlite(error: BaseException, path: str) -> StoreError:
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF  # drop the extended code
    kind, text = _ERROR_OF_CODE.get(code, _DEFAULT_ERROR)
    return kind(text.format(path=path, error=error))
