"""Builds the pushes for one gateway, either as full snapshots or as changes since its last confirmed push."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from actors.events import EventRecord
from actors.gateway.push import Push
from services.analysis.live_analysis import LiveAnalysis
from services.analysis.readers import ReadVerdicts
from services.config import LoadedConfiguration
from services.model.advice import Advice
from services.model.keys import InstanceKey
from services.model.topology.change_log import ChangeLog
from services.model.topology.tree import Topology
from services.monitoring.measuring.samples import Samples
from services.monitoring.transport.topology_difference import difference

_SENT_STATES_MAX = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    topology: Topology
    changed_instances: ChangeLog[InstanceKey]
    restated_instances: ChangeLog[InstanceKey]
    findings: LiveAnalysis
    not_acted_upon: Mapping[InstanceKey, Advice]
    configuration: LoadedConfiguration
    recoveries_enabled: bool
    store_error: str
    warnings: tuple[str, ...]
    readers: ReadVerdicts


@dataclass(frozen=True, slots=True)
class _SentState:
    """The state sent in a push. The numbers are the change log positions at that time."""

    topology: Topology
    configuration: LoadedConfiguration
    instances: int
    restated: int
    clusters: int
    readers: ReadVerdicts


class PushBuilder:
    """Builds one gateway's pushes from ``state``. The ``numbers`` sequence is shared by all gateways."""

    def __init__(self, run: str, numbers: Iterator[int], state: Callable[[], State]) -> None:
        self._run, self._numbers, self._state = run, numbers, state
        self._sent: dict[int, _SentState] = {}
        self._confirmed = 0

    def confirm(self, number: int) -> None:
        self._confirmed = number
        self._sent = {sent: state for sent, state in self._sent.items() if sent >= number}

    def next(self, events: tuple[EventRecord, ...] = (), measured: Samples | None = None) -> Push:
        """Build the next push, as changes since the last confirmed push if possible."""
        state, number, base = self._state(), next(self._numbers), self._sent.get(self._confirmed)
        instances, restated, clusters = (
            state.changed_instances,
            state.restated_instances,
            state.findings.clusters,
        )
        self._sent[number] = _SentState(
            state.topology,
            state.configuration,
            instances.number,
            restated.number,
            clusters.number,
            state.readers,
        )
        while len(self._sent) > _SENT_STATES_MAX:
            del self._sent[next(iter(self._sent))]
        keys = instances.since(base.instances) if base is not None else None
        others = restated.since(base.restated) if base is not None else None
        names = clusters.since(base.clusters) if base is not None else None
        complete = Push(
            run=self._run,
            number=number,
            topology=state.topology,
            findings=dict(state.findings.found),
            not_acted_upon=state.not_acted_upon,
            configuration=state.configuration,
            recoveries_enabled=state.recoveries_enabled,
            store_error=state.store_error,
            warnings=state.warnings,
            readers=state.readers,
            events=events,
            measured=measured,
        )
        if base is None or keys is None or others is None or names is None:
            return complete
        return replace(
            complete,
            base=self._confirmed,
            readers=None if base.readers is state.readers else state.readers,
            topology=difference(base.topology, state.topology, keys, set(others)),
            findings={name: state.findings.of(name) for name in names},
            configuration=None if base.configuration is state.configuration else state.configuration,
        )
