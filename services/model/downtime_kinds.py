"""What a downtime is for. Its reason only displays that, because anyone can write any reason."""

from __future__ import annotations

from enum import StrEnum

LOST_IN_RECOVERY = "lost-in-recovery"
"""The one reason with an effect, as in orchestrator: a recovery has left the server behind."""
REBUILDING = "rebuild-incomplete"
"""The reason that displays `DowntimeKind.REBUILD`."""


class DowntimeKind(StrEnum):
    OPERATOR = "operator"
    REBUILD = "rebuild"  # it lasts until the rebuild or the rewind has succeeded
    RESTART = "restart"  # the server's turn in a rolling restart
    STOP = "stop"  # the part of that turn in which the policy cannot count on the server
