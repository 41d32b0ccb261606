"""Generates the reference of ``/api/health``. Each message is quoted from the source."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from functools import cache

from services.node.health_warnings import CHECKS
from tests.support.paths import ROOT

_Row = tuple[str, str]
"""A part of a message that occurs once in the source, and what the reader needs beyond the message."""

_MEMBERS = "[changing the members](../deploy/raft.md#add-remove-or-replace-a-node)"
_ACTOR = "An actor is being replaced. After a minute, check CPU and memory, and restart the node."
_RAFT_LOG = "The raft log is unusable. Move the named file away."
_RAFT_LINK = "Do what the message says. Otherwise start that member, or check its firewall and `RaftNodes`."
_PROXY = "See [routing](../deploy/routing.md)."
_MEMORY = "The kernel has [killed processes](../operate/monitoring.md#killed-processes)."

_ERRORS: tuple[_Row, ...] = (
    ("no acting node for", "There is no leader. Start the other nodes, or repair the network."),
    ("waiting for the raft leader to connect", "If its address is new, wait for DNS. Or check the firewall."),
    ("no news from the Leader", _ACTOR),
    ("no news from the topology actor", _ACTOR),
    ("is an older copy: it ends", _RAFT_LOG),
    (" is corrupt (", _RAFT_LOG),
    ("belongs to the raft member", _RAFT_LOG),
    ("is missing from this node's store", "See [the backend](../deploy/backend.md)."),
)  # fmt: skip
_OF_CHECK: dict[str, _Row] = {
    "_warn_observe_only": ("ObserveOnly: is set", "See [how to switch](../start/migrate.md#switch)."),
    "unpolled_servers": ("were not polled for", "Restart the node if it lasts."),
    "slow_polls": ("the node lacks CPU time, so", "See [the sizes](performance.md#thousands-of-servers)."),
    "refused_logins": ("servers refuse the login as", "See [secrets](configuration.md#secrets)."),
    "refused_certificates": (
        "so these servers are up but", "Correct [it](../deploy/security.md#to-the-mysql-servers) at once.",
    ),
    "missing_feature_grants": ("because a privilege is missing on", "It clears within about 20 s."),
    "alias_warnings": ("is suggested for several clusters", ""),
    "_warn_expiring_certificates": (
        "replace it, or if `orchestray setup`",
        "A [certificate](../deploy/security.md#rotate-secrets-and-certificates) expires within 30 days.",
    ),
    "_warn_monitored_backend": (
        "is the backend of orchestray", "[Move the store](../operate/backup.md#back-up-and-restore).",
    ),
}  # fmt: skip
_DESCRIBED_IN_PROSE = "access_warnings"
_OTHER_WARNINGS: tuple[_Row, ...] = (
    ("the memory limit of", _MEMORY),
    ("the host ran out of memory", _MEMORY),
    ("will not follow a failover", "Repair that ProxySQL."),
    ("but no cluster configured for that hostgroup", _PROXY),
    ("may get a stale address", "Repair that key-value store."),
    ("there are two leaders", "See [the backend](../deploy/backend.md)."),
    ("raft has no leader: no node", "Start the other members."),
    (" is not reached: ", _RAFT_LINK),
    ("refused a raft connection from", _RAFT_LINK),
    ("raft members have different secrets", ""),
    ("differ from this node's", "Hooks are compared only by their number."),
    ("is new or has lost its log", "Wait, and stop no other node meanwhile."),
    ("has other RaftNodes", f"Wait if you are {_MEMBERS}. Otherwise undo the edit."),
    ("the voting raft members are", f"Wait if you are {_MEMBERS}. Otherwise undo the edit of `RaftNodes`."),
    ("cannot tolerate a node failure", ""),
    ("RaftNodes lists only this node", ""),
    ("committed changes could not be applied", "Report it as a bug."),
)


def _texts(node: ast.AST) -> Iterator[str]:
    """Yield the string literals below the node, except docstrings. ``…`` replaces each interpolated value."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(str(part.value) if isinstance(part, ast.Constant) else "…" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from _texts(child)


@cache
def source_texts() -> frozenset[str]:
    """Return every string literal of the product."""
    files = (file for folder in ("actors", "api", "services") for file in (ROOT / folder).rglob("*.py"))
    return frozenset(text for file in files for text in _texts(ast.parse(file.read_text(encoding="utf-8"))))


def _table(rows: Iterable[_Row]) -> Iterator[str]:
    yield from ("| message | note |", "|---|---|")
    for part, note in rows:
        messages = [text for text in source_texts() if part in text]
        assert len(messages) == 1, f"{part!r} must be in exactly one message, but is in {messages}"
        yield f"| {messages[0]} | {note} |"


def health_lines() -> list[str]:
    checked = [_OF_CHECK[check.__name__] for check in CHECKS if check.__name__ != _DESCRIBED_IN_PROSE]
    return [
        "These are the main messages of `/api/health`. `…` marks the variable parts.",
        "", "## Errors", "",
        "With an error, `/api/health` fails. One that names the store means that this node monitors, but",
        "cannot lead: repair the [backend](../deploy/backend.md).", "",
        *_table(_ERRORS),
        "", "## Warnings", "",
        "`Details.Warnings` lists the problems that do not stop the node. A warning that begins with a key",
        "is about [the configuration](configuration.md#warnings) or its [security](../deploy/security.md).",
        "", *_table((*checked, *_OTHER_WARNINGS)),
    ]  # fmt: skip
