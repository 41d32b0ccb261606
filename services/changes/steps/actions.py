"""What each kind of step does, in recoveries and in planned operations. Each may be repeated."""

from __future__ import annotations

from services.changes.steps import (
    channel_changes,
    controls,
    durability_checks,
    rebuilding,
    scheduled_events,
    undoing,
)
from services.changes.steps.following import check_no_extra, follow, rejoin
from services.changes.steps.living_master import close_master
from services.changes.steps.moving import move
from services.changes.steps.moving_by_position import move_below, move_up
from services.changes.steps.promotion import ACTIONS, Action
from services.changes.steps.retrieved import execute_retrieved
from services.changes.steps.single_transactions import forget_errant, inject_empty, skip_transaction
from services.changes.steps.switching import switch
from services.changes.steps.takeover_checks import check_takeover
from services.changes.steps.waiting_commits import release_writes
from services.planning.plan import StepKind

__all__ = ["ALL_ACTIONS"]

ALL_ACTIONS: dict[StepKind, Action] = {
    **ACTIONS,
    StepKind.CLOSE_MASTER: close_master,
    StepKind.MOVE: move,
    StepKind.MOVE_BELOW: move_below,
    StepKind.MOVE_UP: move_up,
    StepKind.FOLLOW: follow,
    StepKind.REJOIN: rejoin,
    StepKind.CHECK_TAKEOVER: check_takeover,
    StepKind.SWITCH: switch,
    StepKind.SEMI_SYNC_SOURCE_OFF: controls.semi_sync_source_off,
    StepKind.SEMI_SYNC_SOURCE_ON: controls.semi_sync_source_on,
    StepKind.SEMI_SYNC_REPLICA: controls.semi_sync_replica,
    StepKind.RELEASE_WRITES: release_writes,
    StepKind.START_REPLICATION: controls.start_replication,
    StepKind.STOP_REPLICATION: controls.stop_replication,
    StepKind.CLOSE: controls.close,
    StepKind.EXECUTE_RETRIEVED: execute_retrieved,
    StepKind.RESTART_RECEIVER: controls.restart_receiver,
    StepKind.RESTART_APPLIER: controls.restart_applier,
    StepKind.REATTACH: channel_changes.reattach,
    StepKind.SET_DELAY: channel_changes.set_delay,
    StepKind.SET_ACCOUNT: channel_changes.set_account,
    StepKind.USE_GTID: channel_changes.use_gtid,
    StepKind.USE_POSITION: channel_changes.use_position,
    StepKind.SKIP_TRANSACTION: skip_transaction,
    StepKind.FORGET_ERRANT: forget_errant,
    StepKind.INJECT_EMPTY: inject_empty,
    StepKind.FLUSH_LOGS: controls.flush_logs,
    StepKind.PURGE_LOGS: controls.purge_logs,
    StepKind.KILL_QUERY: controls.kill_query,
    StepKind.STOP_SCHEDULER: scheduled_events.stop_scheduler,
    StepKind.START_SCHEDULER: scheduled_events.start_scheduler,
    StepKind.ENABLE_EVENTS: scheduled_events.enable_events,
    StepKind.CHECK_NO_EXTRA: check_no_extra,
    StepKind.DISABLE_EVENTS: scheduled_events.disable_events,
    StepKind.CHECK_REBUILD: rebuilding.check_rebuild,
    StepKind.COPY_DATA: rebuilding.copy_data,
    StepKind.AWAIT_RESTART: rebuilding.await_restart,
    StepKind.RECORD_DURABILITY: durability_checks.record_durability,
    StepKind.AWAIT_REPLICAS: durability_checks.await_replicas,
    StepKind.CONFIRM_BLOCKED: durability_checks.confirm_blocked,
    StepKind.RESTORE_WRITES: undoing.restore_writes,
    StepKind.RESTORE_SEMI_SYNC_SOURCE: undoing.restore_semi_sync_source,
    StepKind.RESTORE_SEMI_SYNC_REPLICA: undoing.restore_semi_sync_replica,
    StepKind.RESTORE_SOURCE: undoing.restore_source,
    StepKind.RESTORE_THREADS: undoing.restore_threads,
}
