"""The events of a run, as plain values. They are the checker's input, and can be saved to a file.

Times are seconds since 1970 on this host's clock, which the servers' logs use too. A server is named by
``host:port``, a node by its name.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

_DEADLINE = re.compile(r"SET GLOBAL read_only = IF\(SYSDATE\(6\) < '([^']+)', 0, ")
_SET_READ_ONLY = re.compile(r"SET GLOBAL (super_)?read_only = 1\b")
_LINE = re.compile(r"^(\d{4}-\d\d-\d\dT[\d:.]+Z)\t\s*(\d+) Query\t(.*)$")
_COMMENT = re.compile(r"^/\* orchestray term=(\d+) step=(\S+) \*/ (.*)$")
_LOCK = re.compile(r"GET_LOCK\('orchestray:[^']*:(\d+)', 0\)")
_STARTED = re.compile(r" Version: .* started with:")
_GUARD = "DO IF(SYSDATE(6) < "


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement of a term in a general log. ``session`` is (the server's start count, connection ID)."""

    at: float
    server: str
    session: tuple[int, int]
    term: int
    step: str
    text: str

    @property
    def takes_lock(self) -> bool:
        """Return whether it only kills the connection that held the locks, which changes no topology."""
        return self.step == "lock"

    @property
    def makes_writable(self) -> bool:
        """Return whether it made the server writable, which it does only before its deadline."""
        match = _DEADLINE.match(self.text)
        return match is not None and self.at < _seconds(match[1])

    @property
    def sets_read_only(self) -> bool:
        return _SET_READ_ONLY.match(self.text) is not None


@dataclass(frozen=True, slots=True)
class LockTaken:
    """A session requested the lock of a term."""

    at: float
    server: str
    session: tuple[int, int]
    term: int


@dataclass(frozen=True, slots=True)
class ProcessEvent:
    """A server's process started or ended. ``writable``: it started writable, or was made so manually."""

    at: float
    server: str
    begins: bool
    writable: bool = False


@dataclass(frozen=True, slots=True)
class FaultPeriod:
    """A fault, from before it was injected to after it was undone.

    ``away`` lists the servers that it made unresponsive, or unreachable for at least one other host.
    """

    kind: str
    target: str
    begin: float
    end: float
    away: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Election:
    """A node reported its election. ``life`` numbers the node's starts; ``at`` is in whole seconds."""

    at: float
    node: str
    life: int
    term: int


@dataclass(frozen=True, slots=True)
class Registration:
    """A request to register something. ``outcome``: "acknowledged", "refused" (not done) or "unknown"."""

    sent: float
    answered: float
    key: str
    value: str
    outcome: str


@dataclass(frozen=True, slots=True)
class RegistrationSnapshot:
    """The registrations that a node returned while no request was in progress."""

    at: float
    node: str
    values: dict[str, str]


@dataclass(frozen=True, slots=True)
class HealthReport:
    """The registrations of a node that reported that it is healthy, and why it could not vote, if so."""

    at: float
    node: str
    values: dict[str, str]
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Outage:
    """A master was killed while a majority of the nodes was up. ``successor`` is empty if none took over."""

    at: float
    master: str
    seconds: float
    successor: str


@dataclass(frozen=True, slots=True)
class Healing:
    """A phase without faults. ``complaint`` is a problem that remained at its end, or empty."""

    at: float
    seconds: float
    complaint: str = ""


@dataclass(frozen=True, slots=True)
class ServerLog:
    """The relevant content of one server's general log. ``refused``: the number of ``guards`` that failed."""

    statements: tuple[Statement, ...]
    locks: tuple[LockTaken, ...]
    guards: int
    refused: int


@dataclass(slots=True)
class History:
    """All events of a run. ``missing``: acknowledged writes that the last master does not have."""

    lossless: bool
    statements: list[Statement] = field(default_factory=list)
    locks: list[LockTaken] = field(default_factory=list)
    lives: list[ProcessEvent] = field(default_factory=list)
    troubles: list[FaultPeriod] = field(default_factory=list)
    elections: list[Election] = field(default_factory=list)
    registrations: list[Registration] = field(default_factory=list)
    readings: list[RegistrationSnapshot] = field(default_factory=list)
    healings: list[Healing] = field(default_factory=list)
    health_reports: list[HealthReport] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    guards: int = 0
    refused_by_guard: int = 0
    writes: int = 0
    missing: list[int] = field(default_factory=list)

    def add_log(self, log: ServerLog) -> None:
        self.statements += log.statements
        self.locks += log.locks
        self.guards += log.guards
        self.refused_by_guard += log.refused

    def save(self, file: Path) -> None:
        file.write_text(json.dumps(dataclasses.asdict(self), indent=1))

    @classmethod
    def load(cls, file: Path) -> History:
        """Read a history that ``save`` wrote."""
        read: dict[str, Any] = json.loads(file.read_text())
        kinds = {
            "statements": Statement, "locks": LockTaken, "lives": ProcessEvent, "troubles": FaultPeriod,
            "elections": Election, "registrations": Registration, "readings": RegistrationSnapshot,
            "healings": Healing, "health_reports": HealthReport, "outages": Outage,
        }  # fmt: skip
        for name, kind in kinds.items():
            read[name] = [
                kind(**{key: tuple(v) if isinstance(v, list) else v for key, v in entry.items()})
                for entry in read.get(name, ())
            ]
        return cls(**read)


def read_general_log(server: str, lines: Iterable[str]) -> ServerLog:
    """Parse a MySQL general log. If a guard fails, the rest of its packet is neither executed nor logged."""
    statements: list[Statement] = []
    locks: list[LockTaken] = []
    guarding: set[tuple[int, int]] = set()  # the sessions whose last statement was a guard
    life = guards = refused = 0
    for line in lines:
        if _STARTED.search(line):
            life += 1
            refused += len(guarding)
            guarding.clear()
        match = _LINE.match(line)
        if match is None:
            continue
        at, session, text = _seconds(match[1]), (life, int(match[2])), match[3]
        behind_guard = session in guarding
        guarding.discard(session)
        comment = _COMMENT.match(text)
        if behind_guard and comment is None:
            refused += 1
        if comment is not None:
            term, step, sql = int(comment[1]), comment[2], comment[3]
            statements.append(Statement(at, server, session, term, step, sql))
        elif text.startswith(_GUARD):
            guards += 1
            guarding.add(session)
        elif lock := _LOCK.search(text):
            locks.append(LockTaken(at, server, session, int(lock[1])))
    return ServerLog(tuple(statements), tuple(locks), guards, refused + len(guarding))


def _seconds(text: str) -> float:
    """Convert a UTC time, as the general log or SYSDATE(6) writes it, to seconds since 1970."""
    plain = text.replace("T", " ").rstrip("Z")
    return datetime.fromisoformat(f"{plain}+00:00").timestamp()
