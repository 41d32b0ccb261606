"""Reports proxies that keep asking in vain, since such a proxy follows no failover."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from services.model.node_fault import Impairment
from services.model.plurals import name_list

_PERSISTENT_SECONDS = 3.0
_PERSISTENT_COUNT = 5
"""A port scan is over sooner, and a person gives up sooner."""
_SILENT_SECONDS = 10.0
_HOSTS_MAX = 100
_WITHOUT_TLS = ""
"""Takes the place of the host, which a failed handshake does not reveal."""


class _Span(NamedTuple):
    first: float
    last: float
    requests: int


class RefusedProxies:
    def __init__(self) -> None:
        self._spans: dict[str, _Span] = {}

    def note(self, host: str, now: float) -> str:
        """Note an agent check from a host that is not allowed, and return the text for the log."""
        self._forget_silent(now)
        if host in self._spans or len(self._spans) < _HOSTS_MAX:
            span = self._spans.get(host, _Span(now, now, 0))
            self._spans[host] = _Span(span.first, now, span.requests + 1)
        return f"{host} gets no reply: it is outside HAProxyAgentAllowedNetworks"

    def note_plain_http(self, now: float) -> None:
        self.note(_WITHOUT_TLS, now)

    def warnings(self, now: float) -> Iterator[str]:
        self._forget_silent(now)
        persistent = {
            host
            for host, span in self._spans.items()
            if span.last - span.first >= _PERSISTENT_SECONDS and span.requests >= _PERSISTENT_COUNT
        }
        if hosts := sorted(persistent - {_WITHOUT_TLS}):
            yield Impairment(
                f"the agent checks of {name_list(hosts)} get no reply, so a proxy there follows no failover",
                "add your proxies to HAProxyAgentAllowedNetworks, and reload",
            )
        if _WITHOUT_TLS in persistent:
            yield Impairment(
                "requests without TLS keep arriving at the API; a proxy that sends them follows no failover",
                "give every proxy a new configuration from `orchestray template haproxy --cluster`",
            )

    def _forget_silent(self, now: float) -> None:
        self._spans = {host: span for host, span in self._spans.items() if now - span.last < _SILENT_SECONDS}
