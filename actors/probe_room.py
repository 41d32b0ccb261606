"""How many probes there are, and which server each polls.

While there are few servers, each has an actor of its own, which the dashboard shows with its processor time
and its restarts. An actor costs 30 MiB and half a percent of a core even if it does nothing, so beyond what
the host has room for a few of them share the servers.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from zlib import crc32

from services.model.keys import InstanceKey

__all__ = ["ProbeRoom"]

_OWN_PER_PROCESSOR = 4
_MEMORY_OF_NODE = 350
_MEMORY_PER_PROBE = 40
_PROBES_MEMORY = 0.25
"""The part that probes may take of the memory that the node itself leaves."""
_UNEVEN = 1.25  # so many times the average a probe may poll


@dataclass(frozen=True, slots=True)
class ProbeRoom:
    """On one Ray node: up to ``own`` servers have actors of their own, more are shared by ``shared``."""

    own: int
    shared: int

    @classmethod
    def of_host(cls, processors: float, memory_mib: float) -> ProbeRoom:
        """For a host, or a container, with so much of both."""
        fit = int((memory_mib - _MEMORY_OF_NODE) * _PROBES_MEMORY / _MEMORY_PER_PROBE)
        own, shared = int(_OWN_PER_PROCESSOR * processors), int(processors)
        return cls(own=max(1, min(own, fit)), shared=max(1, min(shared, fit)))

    def assignments(self, keys: Iterable[InstanceKey], hosts: int) -> dict[str, tuple[InstanceKey, ...]]:
        """By the name of the probe, the servers that it polls.

        Nearly all shared servers stay where they are when others come and go, and when this is computed anew.
        """
        ordered = sorted(keys)
        if len(ordered) <= self.own * hosts:
            return {f"probe:{key}": (key,) for key in ordered}
        number = self.shared * hosts
        packs: list[list[InstanceKey]] = [[] for _ in range(number)]
        most = math.ceil(_UNEVEN * len(ordered) / number)
        for key in ordered:
            place = crc32(str(key).encode()) % number
            while len(packs[place]) >= most:
                place = (place + 1) % number
            packs[place].append(key)
        return {f"probe-pack:{place}": tuple(pack) for place, pack in enumerate(packs) if pack}
