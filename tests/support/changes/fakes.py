"""In-memory replacements for the leader's lease, its journal and its `ClusterStore`."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from services.model.keys import InstanceKey
from services.model.records.recoveries import JournalEntry, JournalPhase
from services.planning.step_kinds import StepKind


@dataclass
class MemoryCluster:
    promotions: list[tuple[InstanceKey, InstanceKey]]
    knows_master: bool = False
    """If false, a resumed change has to find out from the servers alone whether it promoted one."""
    deposed_candidates: list[InstanceKey] = field(default_factory=list)
    failed_reconnects: list[InstanceKey] = field(default_factory=list)

    async def depose(self, old, new):
        self.promotions.append((old, new))

    hand_over = depose

    async def depose_candidate(self, candidate):
        self.deposed_candidates.append(candidate)

    def record_write_state(self, server, *, is_writable):
        return

    async def record_failed_reconnect(self, replica):
        self.failed_reconnects.append(replica)

    async def is_master(self, server):
        return self.knows_master and any(new == server for _, new in self.promotions)

    async def record_missing_channels(self, master, sources):
        pass

    async def why_not_reopen(self, server):
        return ""


Hook = Callable[[], Awaitable[None]]


class FakeLease:
    """A leader's lease, whose term and remaining time the test sets."""

    def __init__(self, term: int = 7, seconds: float = 30.0) -> None:
        self.setup = "test"
        self.term = term
        self.seconds = seconds

    holder = "test"

    def rivalled(self, where: InstanceKey) -> None:
        self.superseded(where)

    def superseded(self, where: InstanceKey) -> None:
        return

    def remaining_seconds(self) -> float:
        return self.seconds


class MemoryJournal:
    """An in-memory journal that can run a test's hook just before an entry is written."""

    def __init__(self) -> None:
        self.entries: list[JournalEntry] = []
        self.messages: list[str] = []
        self._hooks: dict[tuple[str, str], Hook] = {}

    def at(self, kind: StepKind, phase: JournalPhase, hook: Hook) -> None:
        """Run ``hook``, once, when an entry of this kind and phase is about to be written."""
        self._hooks[(kind.value, phase.value)] = hook

    async def write(self, entries: Sequence[JournalEntry]) -> None:
        for entry in entries:
            hook = self._hooks.pop((entry.kind, entry.phase.value), None)
            if hook is not None:
                await hook()
        self.entries += entries

    async def note(self, message: str) -> None:
        self.messages.append(message)

    def order(self, kind: StepKind, phase: JournalPhase) -> int:
        """Return the index of the first entry of this kind and phase."""
        return next(
            place
            for place, entry in enumerate(self.entries)
            if (entry.kind, entry.phase) == (kind.value, phase)
        )

    def kinds(self) -> list[str]:
        return [entry.kind for entry in self.entries]
