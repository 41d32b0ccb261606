"""What servers and clients saw in a trial, and what the node claimed. Times are seconds since the fault."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from tests.trials.scenario import Scenario


@dataclass(frozen=True, slots=True)
class Write:
    server: str
    row: int
    sent: float
    acknowledged: float | None
    """None if the client got no reply, so the row may or may not be committed."""
    lossless: bool = False
    """The server waited for a replica, with no timeout. Only the clients of a walk record this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """The state of a running server, read as root."""

    source: str = ""
    writable: bool = False
    left_writable: bool = False
    """Set instead of ``writable`` on the replica that the scenario made writable, while it has a source."""
    io_running: bool = False
    sql_running: bool = False
    acknowledges: bool = False
    lossless: bool = False
    delay: int = 0
    received: int = 0
    """The sequence number of the master's last transaction that it executed or has in its relay log."""
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rehearsal:
    successor: str
    """Empty if it predicts no automatic failover."""
    lossless: bool = False
    lost: tuple[str, ...] = ()
    will_hang: bool = False
    needs_human: bool = False
    """The outlook for the loss of the master is "needs a human"."""
    summary: str = ""

    @property
    def promises_writes(self) -> bool:
        return bool(self.successor) and not self.will_hang and not self.needs_human


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    failed: str
    successor: str = ""
    successful: bool = False
    ended: bool = True
    lost: tuple[str, ...] = ()
    errors: str = ""
    lost_transactions: int = 0
    shown_lossless: bool = False
    shown_outage: float | None = None
    """The two ``shown_`` fields are the values on the web page."""
    text: str = ""
    """All text in its record and its steps."""


@dataclass(slots=True, kw_only=True)
class Monitoring:
    undiscovered: list[str] = field(default_factory=list)
    """The servers that the node did not find from the master."""
    strangers: list[str] = field(default_factory=list)
    """The addresses that the node keeps listing although no server is there."""
    open_transactions: list[str] = field(default_factory=list)
    """The servers on which the node has left a transaction open."""
    is_ddl_blocked: bool = False


@dataclass(frozen=True, slots=True)
class Command:
    """A command or statement that the node named, run as an operator would."""

    at: float
    text: str
    output: str = ""


@dataclass(slots=True, kw_only=True)
class Evidence:
    scenario: Scenario
    rehearsal: Rehearsal
    before: dict[str, State]
    """The states just before the fault. Servers that are down or hung have no state."""
    unaided: dict[str, State] = field(default_factory=dict)
    """The states after the fault, before the operator has run any command."""
    after: dict[str, State] = field(default_factory=dict)
    """The states after all recoveries have ended."""
    master: str = ""
    """The server that commits in the end. If there are several, the one that the node can reach."""
    writes: list[Write] = field(default_factory=list)
    disconnects: list[tuple[str, float]] = field(default_factory=list)
    injected: float = 0
    """When the whole fault was in place."""
    recoveries: list[Recovery] = field(default_factory=list)
    """The recoveries since the fault, oldest first."""
    shown_state: str = ""
    """The cluster's state on the page, in the end."""
    refusal: str = ""
    commands: list[Command] = field(default_factory=list)
    missing: list[int] = field(default_factory=list)
    """Rows of ``writes`` that the master lacks in the end."""
    differing: dict[str, str] = field(default_factory=dict)
    """The running servers whose data do not converge to the master's, each with the difference."""

    @property
    def reported_lost(self) -> set[str]:
        return {name for recovery in self.recoveries for name in recovery.lost}

    def chain(self, name: str) -> Iterator[str]:
        """Yield the server and its chain of sources at the end of the trial, excluding the master."""
        visited = {"", self.master}
        while name not in visited:
            yield name
            visited.add(name)
            name = self.after[name].source if name in self.after else ""
