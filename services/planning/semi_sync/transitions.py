"""The kinds of change that a durability policy makes."""

from __future__ import annotations

from enum import StrEnum


class Transition(StrEnum):
    """The values are operation names in the audit log."""

    RECORD = "record-durability"
    UNBLOCK_APPLIER = "unblock-replica"
    RECONNECT = "reconnect-replica"
    JOIN = "add-semi-sync-replica"
    LEAVE = "remove-semi-sync-replica"
    RELEASE = "release-commits"
    LOWER_COUNT = "lower-wait-count"
    SUSPEND = "suspend-protection"
    HOLD = "hold-writes"
    PROTECT = "enable-protection"
    RESTORE = "restore-protection"
    MAKE_WRITABLE = "reopen-master"
