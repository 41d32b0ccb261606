"""Declares every kind of step: its name in the journal, its options, its privileges and its inverse.

The actions perform I/O, so they are in ``services.changes.steps``, marked with ``@implements``. Importing the
executor fails if a step kind lacks any of these parts.
"""

from __future__ import annotations

from enum import Enum, StrEnum, auto

from services.model.abilities import Ability
from services.planning.step_options import (
    ApplierOptions,
    AwaitOptions,
    BlockedOptions,
    CopyOptions,
    DelayOptions,
    DurabilityOptions,
    EventOptions,
    ExternalOptions,
    KillOptions,
    MoveOptions,
    NoOptions,
    OldMasterOptions,
    PurgeOptions,
    ReadOnlyOptions,
    RefetchOptions,
    RejoinOptions,
    RelayLogOptions,
    RepointOptions,
    RewindOptions,
    SemiSyncOptions,
    StepOptions,
    SwitchOptions,
    TakeoverOptions,
)

_REPLICATION = (Ability.REPLICATION,)


class Undo(Enum):
    """The state to restore when a step is rolled back. ``services.planning.rollback`` plans the steps."""

    NOTHING = auto()
    WRITES = auto()
    SEMI_SYNC_SOURCE = auto()
    SCHEDULER = auto()
    SOURCE = auto()
    THREADS = auto()
    CHANNEL = auto()
    SWITCH = auto()
    MOVE = auto()
    EXTERNAL = auto()


class StepKind(StrEnum):
    """The type of a step. The value is its name in the journal and the API."""

    _value_: str
    options: type[StepOptions]
    abilities: tuple[Ability, ...]
    """The privileges that the preflight checks require on the server where the step runs."""
    undo: Undo

    def __new__(
        cls, value: str, options: type[StepOptions], abilities: tuple[Ability, ...], undo: Undo
    ) -> StepKind:
        kind = str.__new__(cls, value)
        kind._value_, kind.options, kind.abilities, kind.undo = value, options, abilities, undo
        return kind

    # Failovers
    STOP_RECEIVER = "stop-receiver", ApplierOptions, _REPLICATION, Undo.THREADS
    DRAIN = "drain", ApplierOptions, _REPLICATION, Undo.NOTHING
    FETCH_MISSING = "cover", NoOptions, _REPLICATION, Undo.SOURCE
    FENCE_LIVE_MASTER = "close-master", NoOptions, _REPLICATION, Undo.WRITES
    RECHECK_OLD_MASTER = "dial-old-master", OldMasterOptions, _REPLICATION, Undo.WRITES
    SEMI_SYNC_SOURCE = "semi-sync-source", NoOptions, _REPLICATION, Undo.SEMI_SYNC_SOURCE
    FENCE = "fence", NoOptions, _REPLICATION, Undo.NOTHING
    DEPOSE = "depose", NoOptions, _REPLICATION, Undo.NOTHING
    MAKE_WRITABLE = "open", NoOptions, (Ability.READ_ONLY,), Undo.NOTHING
    DETACH = "detach", NoOptions, _REPLICATION, Undo.NOTHING
    FORGET_SOURCE = "forget-source", NoOptions, (Ability.REPLICATION, Ability.RELOAD), Undo.NOTHING
    REPOINT = "repoint", RepointOptions, _REPLICATION, Undo.NOTHING
    VERIFY = "verify", NoOptions, (), Undo.NOTHING
    KEEP_RELAY_LOG = "keep-relay-log", ApplierOptions, _REPLICATION, Undo.NOTHING
    ABORT_APPLIER = "abort-applier", NoOptions, _REPLICATION, Undo.NOTHING

    # Operations
    MOVE = "move", MoveOptions, _REPLICATION, Undo.MOVE
    MOVE_BELOW = "move-below", MoveOptions, _REPLICATION, Undo.MOVE
    MOVE_UP = "move-up", MoveOptions, _REPLICATION, Undo.MOVE
    FOLLOW = "follow", MoveOptions, _REPLICATION, Undo.CHANNEL
    REJOIN = "rejoin", RejoinOptions, _REPLICATION, Undo.CHANNEL
    CHECK_TAKEOVER = "check-takeover", TakeoverOptions, (), Undo.NOTHING
    SWITCH = "switch", SwitchOptions, (Ability.READ_ONLY,), Undo.SWITCH
    SEMI_SYNC_SOURCE_OFF = "semi-sync-source-off", NoOptions, (Ability.SOURCE_VARIABLES,), Undo.NOTHING
    SEMI_SYNC_SOURCE_ON = "semi-sync-source-on", NoOptions, (Ability.SOURCE_VARIABLES,), Undo.NOTHING
    SEMI_SYNC_REPLICA = "semi-sync-replica", SemiSyncOptions, (Ability.REPLICA_VARIABLES,), Undo.NOTHING
    RELEASE_WRITES = "release-writes", NoOptions, (Ability.RELOAD,), Undo.NOTHING
    ACKNOWLEDGE_RECEIVED = "acknowledge-received", NoOptions, _REPLICATION, Undo.NOTHING
    START_REPLICATION = "start-replication", NoOptions, _REPLICATION, Undo.NOTHING
    STOP_REPLICATION = "stop-replication", NoOptions, _REPLICATION, Undo.THREADS
    SET_READ_ONLY = "close", ReadOnlyOptions, (Ability.READ_ONLY,), Undo.NOTHING
    EXECUTE_RETRIEVED = "execute-retrieved", RelayLogOptions, _REPLICATION, Undo.THREADS
    RESTART_RECEIVER = "restart-receiver", NoOptions, _REPLICATION, Undo.NOTHING
    RESTART_APPLIER = "restart-applier", NoOptions, _REPLICATION, Undo.NOTHING
    REATTACH = "reattach", NoOptions, _REPLICATION, Undo.NOTHING
    SET_DELAY = "set-delay", DelayOptions, _REPLICATION, Undo.NOTHING
    SET_ACCOUNT = "set-account", NoOptions, _REPLICATION, Undo.NOTHING
    USE_GTID = "use-gtid", NoOptions, _REPLICATION, Undo.NOTHING
    USE_POSITION = "use-position", NoOptions, _REPLICATION, Undo.NOTHING
    SKIP_TRANSACTION = "skip-transaction", NoOptions, _REPLICATION, Undo.NOTHING
    FORGET_ERRANT = "forget-errant", NoOptions, (Ability.RELOAD, Ability.REPLICA_VARIABLES), Undo.NOTHING
    INJECT_EMPTY = "inject-empty", NoOptions, (), Undo.NOTHING  # any of several privileges is enough
    RECONCILE_MEMORY = "reconcile-memory", NoOptions, (Ability.REPLICATION, Ability.RELOAD), Undo.NOTHING
    FLUSH_LOGS = "flush-logs", NoOptions, (Ability.RELOAD,), Undo.NOTHING
    PURGE_LOGS = "purge-logs", PurgeOptions, (Ability.PURGE,), Undo.NOTHING
    KILL_QUERY = "kill-query", KillOptions, (Ability.KILL,), Undo.NOTHING
    STOP_SCHEDULER = "stop-scheduler", NoOptions, (Ability.SCHEDULER,), Undo.SCHEDULER
    START_SCHEDULER = "start-scheduler", NoOptions, _REPLICATION, Undo.NOTHING
    ENABLE_EVENTS = "enable-events", EventOptions, (Ability.EVENTS,), Undo.NOTHING
    CHECK_NO_EXTRA = "check-no-extra", NoOptions, _REPLICATION, Undo.NOTHING
    REFETCH_RELAY_LOG = (
        "refetch-relay-log",
        RefetchOptions,
        (Ability.REPLICATION, Ability.RELOAD),
        Undo.THREADS,
    )

    # External sources and groups
    ATTACH_EXTERNAL = "attach-external", ExternalOptions, (Ability.REPLICATION, Ability.RELOAD), Undo.NOTHING
    DETACH_EXTERNAL = "detach-external", ExternalOptions, (Ability.REPLICATION, Ability.RELOAD), Undo.EXTERNAL
    CHECK_STANDBY = "check-standby", ExternalOptions, (), Undo.NOTHING
    SET_GROUP_PRIMARY = "set-group-primary", NoOptions, (Ability.GROUP,), Undo.NOTHING

    # Rebuilds
    CHECK_REBUILD = "check-rebuild", CopyOptions, _REPLICATION, Undo.NOTHING
    COPY_DATA = "copy-data", CopyOptions, _REPLICATION, Undo.NOTHING
    AWAIT_RESTART = "await-restart", NoOptions, _REPLICATION, Undo.NOTHING
    DISABLE_EVENTS = "disable-events", NoOptions, _REPLICATION, Undo.NOTHING

    # Rewinds
    UNDO_TRANSACTIONS = "undo-transactions", RewindOptions, (Ability.READ_ONLY,), Undo.NOTHING
    VERIFY_UNDO = "verify-undo", RewindOptions, (), Undo.NOTHING
    RESET_POSITION = "reset-position", RewindOptions, (Ability.RELOAD,), Undo.NOTHING

    # Durability policies
    RECORD_DURABILITY = "record-durability", DurabilityOptions, _REPLICATION, Undo.NOTHING
    AWAIT_REPLICAS = "await-replicas", AwaitOptions, _REPLICATION, Undo.NOTHING
    CONFIRM_BLOCKED = "confirm-blocked", BlockedOptions, _REPLICATION, Undo.NOTHING
    RECONNECT_RECEIVER = "reconnect-receiver", NoOptions, _REPLICATION, Undo.NOTHING
    RELEASE_IF_SILENT = "release-if-silent", NoOptions, _REPLICATION, Undo.NOTHING
    WIDEN_THREAD_POOL = "widen-thread-pool", NoOptions, (Ability.KILL,), Undo.NOTHING
    RESTORE_LIMITS = "restore-limits", NoOptions, (Ability.KILL,), Undo.NOTHING
    CLEAR_HOST_CACHE = "clear-host-cache", NoOptions, (Ability.RELOAD,), Undo.NOTHING

    # Rollbacks: each restores one aspect of the state that was journalled before the change
    RESTORE_WRITES = "restore-writes", NoOptions, _REPLICATION, Undo.NOTHING
    RESTORE_SEMI_SYNC_SOURCE = "restore-semi-sync-source", NoOptions, _REPLICATION, Undo.NOTHING
    RESTORE_SEMI_SYNC_REPLICA = "restore-semi-sync-replica", NoOptions, _REPLICATION, Undo.NOTHING
    RESTORE_SOURCE = "restore-source", NoOptions, _REPLICATION, Undo.NOTHING
    RESTORE_THREADS = "restore-threads", ApplierOptions, _REPLICATION, Undo.NOTHING


KINDS_BY_NAME = {kind.value: kind for kind in StepKind}
MOVING = frozenset({StepKind.MOVE, StepKind.MOVE_BELOW, StepKind.MOVE_UP})
"""Steps that point a working replica to a different source."""
FOLLOWING = frozenset({StepKind.FOLLOW, StepKind.REJOIN})
"""Steps that create a new replication channel."""
FENCING = frozenset(
    {
        StepKind.STOP_RECEIVER,
        StepKind.FENCE_LIVE_MASTER,
        StepKind.RECHECK_OLD_MASTER,
        StepKind.SET_READ_ONLY,
        StepKind.STOP_SCHEDULER,
    }
)
"""Steps that keep a server from confirming writes. They run on any server that is at the address."""
REPLACING_DATA = frozenset(
    {StepKind.COPY_DATA, StepKind.RESET_POSITION, StepKind.FORGET_ERRANT, StepKind.RECONCILE_MEMORY}
)
"""Steps after which a server no longer has all its earlier GTIDs."""
NOT_REPEATED = frozenset({StepKind.KILL_QUERY, StepKind.COPY_DATA})
"""Steps that are skipped when a change is resumed, because they could affect a different target by then."""
