"""The path of a request, from a command and its options; and whether a path may change something."""

from __future__ import annotations

from urllib.parse import quote

from api.cli.client.command import Command
from api.cli.client.commands import COMMANDS
from api.cli.client.options import FLAGS, ClientError, Options
from services.model.keys import host_and_port

__all__ = ["UNSENDABLE", "may_change", "path_of"]

_READS = frozenset(
    {
        command.path.partition("/")[0].partition("?")[0]
        for command in COMMANDS.values()
        if command.path and not command.changes
    }
    | {"audit", "audit-failure-detection", "audit-recovery", "audit-recovery-steps", "blocked-recoveries"}
    | {"bulk-promotion-rules", "cluster-pool-instances", "heuristic-cluster-pool-lag", "in-maintenance"}
    | {"clusters", "events", "health", "hostname-resolve-cache", "leader-check", "maintenance", "problems"}
)


_SEGMENTS = ("owner", "reason", "duration", "promotion_rule", "pool", "hostname", "binlog", "seconds", "uid")
"""Options that are a segment of a path."""
_TEXTS = (*_SEGMENTS, "alias", "query", "tag")
UNSENDABLE = frozenset("/#?")
"""A segment of a path may not contain these, encoded or not."""


def may_change(path: str) -> bool:
    """Whether a request for this path may change something. Unknown paths may."""
    return path.strip("/").partition("/")[0].partition("?")[0] not in _READS


def path_of(command: Command, options: Options) -> str:
    """The path to request. Raises ClientError that names a missing option."""
    for need in command.needs:
        if not any(getattr(options, name) for name in need.split("|")):
            raise ClientError(f"{need.replace('_', '-')} must be provided")
    for name in _SEGMENTS:
        if f"{{{name}}}" in command.path.partition("?")[0] and not UNSENDABLE.isdisjoint(
            getattr(options, name)
        ):
            raise ClientError(f"{name.replace('_', '-')} must be without / # and ?: it is part of a path")
    destination = _host_and_port(options.destination, options.default_port)
    path = command.path.format(
        instance=_host_and_port(options.instance, options.default_port),
        destination=destination,
        to=f"/{destination}" if destination else "",
        hint=_encoded(options.alias or options.instance),
        text=_encoded(options.instance),
        **{name: _encoded(getattr(options, name)) for name in _TEXTS},
    )
    for flag, field in FLAGS.items():
        if getattr(options, field):
            path += f"{'&' if '?' in path else '?'}{flag}=true"
    if options.pattern and "pattern" in command.flags:
        path += f"{'&' if '?' in path else '?'}pattern={_encoded(options.pattern)}"
    return path


def _host_and_port(text: str, default_port: str) -> str:
    """``host:port`` as two path segments; ``v6:port`` and ``[v6]:port`` too. Empty for an empty text."""
    if not text:
        return ""
    host, port = host_and_port(text)
    return f"{_encoded(host)}/{_encoded(port or default_port)}"


def _encoded(text: str) -> str:
    return quote(text, safe=":")
