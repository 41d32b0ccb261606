"""The configuration of a raft member: member addresses, credentials and the path of the log file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from services.config.raft_rules import SECRET_CHARACTERS_MIN
from services.leadership.consensus.state import Timing
from services.leadership.raft.errors import RaftConfigurationError
from services.model.addresses import is_loopback
from services.model.keys import InstanceKey


@dataclass(frozen=True, slots=True)
class Address:
    """A host and port. The host is an IP address, or a name that is resolved for every connection."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the PEM files. Each member's certificate must name its id or host, and must be signed by
    ``authority``."""

    certificate: Path
    key: Path
    authority: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """A raft member's settings. ``members`` maps every id, including its own, to its advertised address.

    A member with neither ``secret`` nor ``tls`` connects to no other. ``second_secret`` is also accepted from
    peers, and is tried when a peer rejects the first secret.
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
    keep_entries: int = 1024  # kept after a snapshot, for members that are slightly behind

    def __post_init__(self) -> None:
        if self.node_id not in self.members:
            raise RaftConfigurationError(
                f"this node, {self.node_id}, is not among the raft members "
                f"{', '.join(sorted(self.members))}: add it to the configuration of every node"
            )
        if any(len(secret) < SECRET_CHARACTERS_MIN for secret in self.secrets if secret is not None):
            raise RaftConfigurationError(
                f"the raft secret has fewer than {SECRET_CHARACTERS_MIN} characters, so it can be guessed"
            )
        if self.secret is None and self.tls is None and not is_loopback(self.bind.host):
            raise RaftConfigurationError(
                f"raft refuses to listen on {self.bind} without TLS files or a secret, because no member "
                "could connect. Configure one of them, or bind to 127.0.0.1"
            )

    @property
    def secrets(self) -> tuple[str | None, ...]:
        """Return the secrets in the order in which they are tried. None means that no secret is used."""
        return (self.secret,) if self.second_secret is None else (self.secret, self.second_secret)

    def address_of(self, member: str) -> Address:
        """Return a member's address, parsing its id if it is not configured. Raises ValueError."""
        if member in self.members:
            return self.members[member]
        key = InstanceKey.parse(member)
        return Address(key.hostname, key.port)
