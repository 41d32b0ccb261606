"""Reports hosts that keep asking the HAProxy agent in vain: such a proxy follows no failover."""

from __future__ import annotations

from collections.abc import Iterator

from services.model.node_fault import Impairment
from services.model.plurals import name_list

_PERSISTENT_SECONDS = 3.0
"""A port scan is over sooner."""
_SILENT_SECONDS = 10.0
_HOSTS_MAX = 100


class RefusedProxies:
    def __init__(self) -> None:
        self._spans: dict[str, tuple[float, float]] = {}

    def note(self, host: str, now: float) -> str:
        """Return the text for the log."""
        self._forget_silent(now)
        if host in self._spans or len(self._spans) < _HOSTS_MAX:
            self._spans[host] = self._spans.get(host, (now,))[0], now
        return f"{host} gets no reply: it is outside HAProxyAgentAllowedNetworks"

    def warnings(self, now: float) -> Iterator[str]:
        self._forget_silent(now)
        if hosts := [
            host for host, (first, last) in self._spans.items() if last - first >= _PERSISTENT_SECONDS
        ]:
            yield Impairment(
                f"the agent checks of {name_list(sorted(hosts))} get no reply, so a proxy there follows no "
                "failover",
                "add your proxies to HAProxyAgentAllowedNetworks, and reload",
            )

    def _forget_silent(self, now: float) -> None:
        self._spans = {host: span for host, span in self._spans.items() if now - span[1] < _SILENT_SECONDS}
