"""The reasons for making a server writable, and the objections that the write gate can raise."""

from __future__ import annotations

from dataclasses import dataclass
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


class Condition(str, Enum):
    ROLE = "role"
    IDENTITY = "identity and data"
    EXCLUSIVITY = "exclusivity"
    NO_GROUP = "no group"


@dataclass(frozen=True, slots=True)
class Objection:
    condition: Condition
    text: str
    fix: str = ""

    def __str__(self) -> str:
        return "; ".join(filter(None, (self.text, self.fix)))


def override_command(reason: WriteReason, master: Instance) -> Command:
    if reason.is_promotion:
        return Command("force-master-failover", master.key, "--accept-loss")
    return Command("set-writeable", master.key)
