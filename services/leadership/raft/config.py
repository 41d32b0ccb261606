"""The configuration of one member: all members with their addresses, the credentials, and the file of the
log."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from services.config.raft_rules import SECRET_CHARACTERS_MIN
from services.leadership.consensus.state import Timing
from services.leadership.raft.errors import RaftConfigurationError
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey

__all__ = ["Address", "RaftConfig", "TlsFiles"]


@dataclass(frozen=True, slots=True)
class Address:
    """``host`` is a name, which is resolved again for each connection, or an IP address."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files. Each member's certificate names its id or its host, and ``authority`` signed all of them."""

    certificate: Path
    key: Path
    authority: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """``members`` maps each configured id, including this member's, to the address that others connect to.

    ``secret`` or ``tls`` is required unless all addresses are on loopback. Both can be used together.
    ``second_secret`` is accepted too, and tried if the first is refused.
    """

    node_id: str
    members: Mapping[str, Address]
    bind: Address
    file: Path
    secret: str | None = field(default=None, repr=False)
    second_secret: str | None = field(default=None, repr=False)
    tls: TlsFiles | None = None
    timing: Timing = field(default_factory=Timing)
    snapshot_every: int = 1024  # entries
    keep_entries: int = 1024  # before the snapshot's index, for members that are a little behind

    def __post_init__(self) -> None:
        if self.node_id not in self.members:
            raise RaftConfigurationError(
                f"this node, {self.node_id}, is not among the raft members "
                f"{', '.join(sorted(self.members))}: add it, on every node"
            )
        if any(len(secret) < SECRET_CHARACTERS_MIN for secret in self.secrets if secret is not None):
            raise RaftConfigurationError(
                f"the raft secret has fewer than {SECRET_CHARACTERS_MIN} characters: it can be guessed"
            )
        if not self.is_protected and not is_loopback(self.bind.host):
            raise RaftConfigurationError(
                f"raft does not listen at {self.bind} without TLS files or a secret: any client "
                "could influence the election. Configure one of them, or bind to 127.0.0.1"
            )

    @property
    def is_protected(self) -> bool:
        return self.secret is not None or self.tls is not None

    @property
    def secrets(self) -> tuple[str | None, ...]:
        """In the order in which they are tried. None stands for a connection without a secret."""
        return (self.secret,) if self.second_secret is None else (self.secret, self.second_secret)

    def address_of(self, member: str) -> Address:
        """The id of a member that is not configured is its address. Raises ValueError."""
        if member in self.members:
            return self.members[member]
        key = InstanceKey.parse(member)
        return Address(key.hostname, key.port)
