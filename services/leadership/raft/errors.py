"""The errors of raft. Each says what failed and what to do::

RaftError
|-- RaftConfigurationError   the configuration can never work
|-- StorageError             the file of the log is missing, full, corrupt or another member's
|-- MachineUnavailableError  the state machine cannot work now: nothing was done, raft tries again
|-- PeerError                a connection was refused or broken; raft connects again by itself
|-- NotLeadingError          another member leads: nothing was done
|-- BusyError                too many commands are waiting: nothing was done
|-- ProposalLostError        another leader's entry has replaced this one: it was not done, and never will
  be
|-- CommitUnconfirmedError   the command may or may not be committed
`-- CommandFailedError       the command was committed, but could not be applied; it is not retried
"""

from __future__ import annotations

__all__ = [
    "BusyError",
    "CommandFailedError",
    "CommitUnconfirmedError",
    "MachineUnavailableError",
    "NotAdmittedError",
    "NotLeadingError",
    "OtherSecretError",
    "PeerError",
    "ProposalLostError",
    "RaftConfigurationError",
    "RaftError",
    "StorageError",
]


class RaftError(Exception):
    """``str(error)`` is for people."""


class RaftConfigurationError(RaftError):
    """Settings that contradict each other, or that would be unsafe."""


class StorageError(RaftError):
    """The member neither votes nor answers until this is repaired. If not ``repairable``, it also needs a
    restart."""

    def __init__(self, message: str, *, repairable: bool = True) -> None:
        super().__init__(message)
        self.repairable = repairable


class MachineUnavailableError(RaftError):
    """The cause affects only this member, like a full disk, so no entry may be skipped because of it."""


class PeerError(RaftError):
    """One connection to or from one peer."""


class OtherSecretError(PeerError):
    """The handshake failed in the way that a different secret would cause."""


class NotAdmittedError(PeerError):
    """``member`` has authenticated, but does not belong to this cluster."""

    def __init__(self, member: str, reason: str) -> None:
        super().__init__(reason)
        self.member = member


class NotLeadingError(RaftError):
    """Send the command to ``leader`` instead, if there is one."""

    def __init__(self, leader: str | None) -> None:
        super().__init__(
            "there is no raft leader now, try again" if leader is None else f"the raft leader is {leader}"
        )
        self.leader = leader


class BusyError(RaftError):
    """Try again later."""


class ProposalLostError(RaftError):
    """Propose the command again, if it is still wanted."""


class CommitUnconfirmedError(RaftError):
    """Check the state before proposing the command again."""


class CommandFailedError(RaftError):
    """The same on every member, if the state machine is deterministic."""
