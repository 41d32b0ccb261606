"""Builds the request path for a command, and classifies paths as read-only or state-changing."""

from __future__ import annotations

from dataclasses import replace
from urllib.parse import quote

from api.cli.client.command import Command
from api.cli.client.commands import COMMANDS
from api.cli.client.options import FLAGS, ClientError, Options
from services.model.keys import host_and_port

_READ_ONLY_ROUTES = frozenset(
    {
        command.path.partition("/")[0].partition("?")[0]
        for command in COMMANDS.values()
        if command.path and not command.changes
    }
    | {"audit", "audit-failure-detection", "audit-recovery", "audit-recovery-steps", "blocked-recoveries"}
    | {"bulk-promotion-rules", "cluster-pool-instances", "heuristic-cluster-pool-lag", "in-maintenance"}
    | {"clusters", "events", "health", "hostname-resolve-cache", "leader-check", "maintenance", "problems"}
    | {"active-cluster-recovery", "all-active-recoveries", "instance-channels"}
)


_SEGMENTS = ("owner", "reason", "duration", "promotion_rule", "pool", "hostname", "binlog", "seconds", "uid")
"""The options whose values are used as path segments."""
_TEXT_OPTIONS = (*_SEGMENTS, "alias", "query", "tag")
UNSENDABLE = frozenset("/#?")
"""The characters that a path segment must not contain, even when percent-encoded."""


def may_change(path: str) -> bool:
    """Return whether a request for this path may change state. An unknown path is assumed to do so."""
    return path.strip("/").partition("/")[0].partition("?")[0] not in _READ_ONLY_ROUTES


def request_path(command: Command, options: Options) -> str:
    """Fill in the command's path template. Raises ClientError if a required option is missing."""
    for need in command.needs:
        if not any(getattr(options, name) for name in need.split("|")):
            raise ClientError(f"{need.replace('_', '-')} must be provided")
    command = _with_text_in_query(command, options)
    options = replace(options, uid=options.uid or "last")  # where a UID is optional
    for name in _SEGMENTS:
        if f"{{{name}}}" in command.path.partition("?")[0] and not UNSENDABLE.isdisjoint(
            getattr(options, name)
        ):
            raise ClientError(f"{name.replace('_', '-')} must not contain /, # or ?: it goes in a URL path")
    destination = _host_and_port(options.destination, options.default_port)
    path = command.path.format(
        instance=_host_and_port(options.instance, options.default_port),
        destination=destination,
        to=f"/{destination}" if destination else "",
        hint=_encode(options.alias or options.instance),
        text=_encode(options.instance),
        **{name: _encode(getattr(options, name)) for name in _TEXT_OPTIONS},
    )
    for flag, field in FLAGS.items():
        if getattr(options, field):
            path += f"{'&' if '?' in path else '?'}{flag}=true"
    if options.alias and "cluster" in command.flags:
        path += f"{'&' if '?' in path else '?'}cluster={_encode(options.alias)}"
    if options.pattern and "pattern" in command.flags:
        path += f"{'&' if '?' in path else '?'}pattern={_encode(options.pattern)}"
    return path


def _with_text_in_query(command: Command, options: Options) -> Command:
    """Send a reason such as a ticket link as a parameter. Others keep the path that orchestrator knows."""
    route, marker, duration = command.path.partition("/{owner}/{reason}")
    if not marker or UNSENDABLE.isdisjoint(options.owner + options.reason):
        return command
    return replace(
        command, path=route + "?owner={owner}&reason={reason}" + duration.replace("/", "&duration=")
    )


def _host_and_port(text: str, default_port: str) -> str:
    """Convert ``host:port``, ``v6:port`` or ``[v6]:port`` to two path segments. Empty input gives ""."""
    if not text:
        return ""
    host, port = host_and_port(text)
    return f"{_encode(host)}/{_encode(port or default_port)}"


def _encode(text: str) -> str:
    return quote(text, safe=":")
