"""Raft errors. Each message says what failed and what to do::

RaftError
|-- RaftConfigurationError   the configuration is invalid
|-- StorageError             the log file is missing, corrupt or another member's, or the disk is full
|-- StateMachineUnavailableError  a local problem blocks the state machine; nothing changed, and raft retries
|-- PeerError                a connection was refused or lost; raft reconnects automatically
|-- NotLeadingError          this member is not the leader; nothing changed
|-- BusyError                too many commands are pending; nothing changed
|-- ProposalLostError        another leader overwrote the entry, so the command will never be applied
|-- CommitUnconfirmedError   the command may or may not be committed
`-- CommandFailedError       the command was committed, but could not be applied; it is not retried
"""

from __future__ import annotations


class RaftError(Exception):
    """Base class of raft errors. The message is suitable for showing to users."""


class RaftConfigurationError(RaftError):
    """The raft settings are contradictory or unsafe."""


class StorageError(RaftError):
    """The log file is unusable. The member neither votes nor replies until the problem is fixed, and also
    needs a restart if ``repairable`` is false."""

    def __init__(self, message: str, *, repairable: bool = True) -> None:
        super().__init__(message)
        self.repairable = repairable


class StateMachineUnavailableError(RaftError):
    """A local problem, such as a full disk, blocks the state machine. The entry must not be skipped."""


class PeerError(RaftError):
    """A connection to or from a peer failed."""


class SecretMismatchError(PeerError):
    """The handshake failed because the peer seems to have a different secret, or none."""


class NotAdmittedError(PeerError):
    """The peer ``member`` authenticated successfully, but does not belong to this cluster."""

    def __init__(self, member: str, reason: str) -> None:
        super().__init__(reason)
        self.member = member


class NotLeadingError(RaftError):
    """This member is not the leader. Send the command to ``leader`` instead, if one is known."""

    def __init__(self, leader: str | None) -> None:
        super().__init__(
            "there is currently no raft leader, try again"
            if leader is None
            else f"the raft leader is {leader}"
        )
        self.leader = leader


class BusyError(RaftError):
    """Too many commands are pending. Try again later."""


class ProposalLostError(RaftError):
    """Another leader overwrote the entry. The command can safely be proposed again."""


class CommitUnconfirmedError(RaftError):
    """The outcome of the command is unknown. Check the state before proposing it again."""


class CommandFailedError(RaftError):
    """A committed command failed. With a deterministic state machine, it fails on every member."""
