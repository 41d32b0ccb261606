"""The reasons for making a server writable, and the command that overrides the write gate."""

from __future__ import annotations

from enum import Enum, auto

from services.model.advice import Command
from services.model.instance import Instance


class WriteReason(Enum):
    RESTARTED = auto()  # a durability policy makes a restarted master writable again
    READ_ONLY_ROOT = auto()  # RecoverNonWriteableMaster
    ROLLBACK = auto()  # an abandoned change had set the master read-only
    REQUEST = auto()  # set-writeable
    STANDBY = auto()  # promote-standby
    FAILOVER = auto()
    TAKEOVER = auto()

    @property
    def is_promotion(self) -> bool:
        return self in (WriteReason.FAILOVER, WriteReason.TAKEOVER)


def override_command(reason: WriteReason, master: Instance) -> Command:
    if reason.is_promotion:
        return Command("force-master-failover", master.key, "--accept-loss")
    return Command("set-writeable", master.key)
