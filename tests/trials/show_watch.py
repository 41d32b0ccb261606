"""Compares what ``show`` says with what the clients can do, once a second. The rules are pure."""

from __future__ import annotations

import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from services.model.keys import InstanceKey
from tests.chaos.checker import Violation
from tests.support.nodes.node import Node, key_of
from tests.trials.cluster import Cluster
from tests.trials.evidence import Write

_POLL_SECONDS = 5  # InstancePollSeconds
_DETECTION_SECONDS = 3  # UnresponsiveMasterSeconds
_STUCK_SECONDS = 10  # StuckCommitSeconds. A DurabilityPolicy notices waiting commits sooner
_PAUSE_SECONDS = 1.5  # commits that are further apart have not resumed
_LASTING_SAMPLES = 2  # a shorter alarm may be about a new wait that is too brief to count as a pause
_REPLY_SECONDS = 5


@dataclass(frozen=True, slots=True)
class Sample:
    asked_at: float
    is_ok: bool
    state: str
    master: str
    sentence: str
    trying_since: float
    """Since when the clients have been trying to write, and no person has held the master back."""


def false_assurances(
    samples: Sequence[Sample], writes: Sequence[Write], *, is_managed: bool
) -> Iterator[str]:
    """Yield a text for each sample that exits with 0 long after the last commit."""
    commits = sorted(write.acknowledged for write in writes if write.acknowledged is not None)
    for sample in (sample for sample in samples if sample.is_ok):
        earlier = commits[: bisect_right(commits, sample.asked_at)]
        since = max([sample.trying_since, *earlier[-1:]])
        if sample.asked_at - since <= _DETECTION_SECONDS + _POLL_SECONDS:
            continue
        hangs = any(
            since - _PAUSE_SECONDS < write.sent < sample.asked_at
            and (write.acknowledged is None or write.acknowledged > sample.asked_at)
            for write in writes
        )
        if is_managed or not hangs or sample.asked_at - since > _STUCK_SECONDS + _POLL_SECONDS:
            yield f"show exits with 0 after {sample.asked_at - since:.0f} s without a commit: {sample.state}"


def false_alarms(samples: Sequence[Sample], writes: Sequence[Write]) -> Iterator[str]:
    """Yield a text for each sample that calls writes blocked although all have succeeded for two polls."""
    for earlier, sample in zip(samples, samples[_LASTING_SAMPLES:], strict=False):
        if not earlier.state == sample.state == "Writes blocked":
            continue
        # The commits must go on, or it may have reported a new outage.
        began, ended = sample.asked_at - 2 * _POLL_SECONDS, sample.asked_at + 2 * _PAUSE_SECONDS
        recent = [write for write in writes if began <= write.sent <= ended]
        times = sorted(write.acknowledged or 0 for write in recent if write.server == sample.master)
        if not times or any(
            write.acknowledged is None for write in recent if write.server in ("", sample.master)
        ):
            continue
        steps = zip([began, *times], [*times, ended], strict=True)
        if all(end - start < _PAUSE_SECONDS for start, end in steps):
            yield f"show says that writes are blocked two polls after they resumed: {sample.sentence}"


def critical_lines(log: str) -> list[Violation]:
    """Judge what the node has logged during planned work that succeeded."""
    return [
        Violation("show", f"planned work logs {line}") for line in log.splitlines() if "(critical)" in line
    ]


def _exits_with_0(standing: dict, cluster: dict) -> bool:
    is_node_sound = standing["IsHealthy"] and not (standing.get("Faults") or cluster.get("HasNodeFault"))
    return (
        is_node_sound and cluster["Severity"] == "info" and cluster["State"] not in ("Unknown", "Recovering")
    )


class ShowWatch:
    """Reads the replies that ``show`` reads, because starting the command takes too much CPU time."""

    def __init__(
        self,
        node: Node,
        first_master: Callable[[], InstanceKey],
        names: Callable[[], Mapping[str, str]],
        *,
        is_managed: bool,
        is_excused: Callable[[dict], bool],
    ) -> None:
        """``names`` returns the servers' names in the writes, by host or by host and port.

        ``is_excused`` gets the cluster's state, and returns whether a person keeps the clients out.
        """
        self.samples: list[Sample] = []
        self._node, self._first_master, self._names = node, first_master, names
        self._is_managed, self._is_excused = is_managed, is_excused
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()

    def violations(self, writes: Sequence[Write]) -> list[Violation]:
        """Return the first violation of each rule. ``writes`` have the times of ``time.monotonic``."""
        samples, is_managed = self.samples.copy(), self._is_managed
        rules = false_assurances(samples, writes, is_managed=is_managed), false_alarms(samples, writes)
        return [Violation("show", self._with_names(text)) for rule in rules if (text := next(rule, ""))]

    def timeline(self) -> str:
        lines = (
            f"{one.asked_at:.1f} {'OK' if one.is_ok else 'not OK'} {one.state}: {one.sentence}\n"
            for one in self.samples
        )
        return self._with_names("".join(lines))

    def _with_names(self, text: str) -> str:
        for address, name in self._names().items():
            text = text.replace(address, f"<{name}>")
        return text

    def _run(self) -> None:
        trying_since, key = time.monotonic(), self._first_master()
        while not self._stopped.wait(1):
            asked_at = time.monotonic()
            with suppress(AssertionError, OSError):  # `show` then exits with 3
                standing = self._node.api("v2/overview", _REPLY_SECONDS)["Standing"]
                shown = self._node.api(f"v2/clusters/{key}/tree", _REPLY_SECONDS)["Cluster"]
                trying_since = time.monotonic() if self._is_excused(shown) else trying_since
                key, names = key_of(shown["MasterKey"]), self._names()
                master = names.get(str(key)) or names.get(shown["MasterKey"]["Hostname"], "")
                if not self._stopped.is_set():
                    self.samples.append(
                        Sample(
                            asked_at,
                            _exits_with_0(standing, shown),
                            shown["State"],
                            master,
                            shown["Sentence"],
                            trying_since,
                        )
                    )


def watch_show(node: Node, cluster: Cluster, *, is_excused: Callable[[dict], bool]) -> ShowWatch:
    """Return a watch for a trial's cluster, whose hosts may not exist yet."""
    return ShowWatch(
        node,
        lambda: cluster[cluster.master].key,
        lambda: {host.address: name for name, host in cluster.hosts.items()},
        is_managed=cluster.can_be_rebuilt,
        is_excused=is_excused,
    )
