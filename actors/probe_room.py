"""Determines the number of probes and assigns servers to them.

In a small fleet, each server has a dedicated probe, so the dashboard shows CPU time and restarts per server.
Even an idle actor costs 30 MiB and 0.5% of a core, so once the host's capacity is exceeded, the servers are
distributed over a few shared probes.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from operator import attrgetter
from zlib import crc32

from services.model.keys import InstanceKey

_DEDICATED_PER_CPU = 4
_NODE_MEMORY_MIB = 350
_PROBE_MEMORY_MIB = 40
_PROBE_MEMORY_SHARE = 0.25
"""The share of memory that probes may use, after subtracting the node's own memory."""
_MAX_IMBALANCE = 1.25  # a probe may poll up to this multiple of the average number of servers


@dataclass(frozen=True, slots=True)
class ProbeCapacity:
    """The probe capacity of one Ray node: up to ``own`` dedicated probes, or else ``shared`` shared ones."""

    own: int
    shared: int

    @classmethod
    def of_host(cls, processors: float, memory_mib: float) -> ProbeCapacity:
        fit = int((memory_mib - _NODE_MEMORY_MIB) * _PROBE_MEMORY_SHARE / _PROBE_MEMORY_MIB)
        own, shared = int(_DEDICATED_PER_CPU * processors), int(processors)
        return cls(own=max(1, min(own, fit)), shared=max(1, min(shared, fit)))

    def assignments(self, keys: Iterable[InstanceKey], hosts: int) -> dict[str, tuple[InstanceKey, ...]]:
        """Return the servers that each probe polls, keyed by probe name.

        The result is stable: nearly all servers keep their shared probe when others are added or removed.
        """
        ordered = sorted(keys, key=attrgetter("hostname", "port"))  # faster than comparing the keys
        if len(ordered) <= self.own * hosts:
            return {f"probe:{key}": (key,) for key in ordered}
        number = self.shared * hosts
        packs: list[list[InstanceKey]] = [[] for _ in range(number)]
        most = math.ceil(_MAX_IMBALANCE * len(ordered) / number)
        for key in ordered:
            place = crc32(str(key).encode()) % number
            while len(packs[place]) >= most:
                place = (place + 1) % number
            packs[place].append(key)
        return {f"probe-pack:{place}": tuple(pack) for place, pack in enumerate(packs) if pack}
