"""Formats the replies that ``orchestray show`` reads, and derives its exit status."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from api.cli.client.printers import key_text
from services.model.escaping import one_line
from services.model.plurals import pluralize

_OK, _WARNING, _CRITICAL, UNKNOWN = range(4)
_STATUS_BY_SEVERITY = {"info": _OK, "warning": _WARNING, "critical": _CRITICAL}
_WORDS = ("OK", "WARNING", "CRITICAL", "UNKNOWN")
_COLOURS = {"OK": "32", "WARNING": "33", "CRITICAL": "1;31", "UNKNOWN": "35", "ADVICE": "2"}
_COMMAND = re.compile(r"`orchestray [^`]+`")
_BEFORE_A_REBUILD = (
    "A rebuild deletes the server's data. With --dry-run in place of --confirm, it shows its steps, and "
    "where it would first save any extra transactions."
)
_NO_BREAK = "\0"


def _cluster_status(cluster: Any) -> int:
    status = _STATUS_BY_SEVERITY[cluster["Severity"]]
    if cluster.get("HasNodeFault") and status != _CRITICAL:
        return UNKNOWN
    # Neither state has a finding of its own, and neither shows that clients can write.
    return (
        {"Unknown": UNKNOWN, "Recovering": _WARNING}.get(cluster["State"], _OK) if status == _OK else status
    )


def status_of(reply: Any) -> int:
    """Return the exit status. Nothing counts as fine if the node is unhealthy or knows no cluster."""
    statuses = set(map(_cluster_status, [reply["Cluster"]] if "Cluster" in reply else reply["Clusters"]))
    if not statuses or not reply["Standing"]["IsHealthy"]:
        statuses.add(UNKNOWN)
    if reply["Standing"].get("Impairments") and UNKNOWN not in statuses:
        statuses.add(_WARNING)
    if reply["Standing"].get("Faults") and _CRITICAL not in statuses:
        return UNKNOWN
    return next(status for status in (_CRITICAL, _WARNING, UNKNOWN, _OK) if status in statuses)


@dataclass(frozen=True, slots=True, kw_only=True)
class VerdictPrinter:
    has_colour: bool
    width: int
    """The width at which prose is wrapped, or 0 for none. A command is never broken."""

    def lines(self, reply: Any) -> Iterator[str]:
        standing = reply["Standing"]
        if "Cluster" in reply:
            yield from self._cluster(reply["Cluster"], reply["Servers"])
        else:
            yield from self._overview(reply["Clusters"])
        if not standing["IsHealthy"]:
            yield ""
            yield from self._prose(f"This may be out of date. The node is not healthy: {standing['Error']}")
        if lost := standing.get("LostMembers"):
            yield ""
            yield from self._prose(f"Raft: {lost}")
        for fault in standing.get("Faults", ()):
            yield ""
            yield from self._prose(f"The node {standing['Node']} has a fault: {fault}")
        for impairment in standing.get("Impairments", ()):
            yield ""
            yield from self._prose(f"Warning from the node {standing['Node']}: {impairment}")

    def _badge(self, word: str) -> str:
        return f"\x1b[{_COLOURS[word]}m{word:<8}\x1b[0m" if self.has_colour else f"{word:<8}"

    def _prose(self, text: str, indent: int = 0) -> list[str]:
        text, margin = one_line(text), " " * indent
        if not self.width:
            return [margin + text]
        joined = _COMMAND.sub(lambda match: match[0].replace(" ", _NO_BREAK), text)
        lines = textwrap.wrap(
            joined, max(40, self.width - indent), break_long_words=False, break_on_hyphens=False
        )
        return [margin + line.replace(_NO_BREAK, " ") for line in lines]

    def _overview(self, clusters: Sequence[Any]) -> Iterator[str]:
        if not clusters:
            yield f"{self._badge('UNKNOWN')}  No servers are known: check DiscoverySeeds"
        rows = [(_name_of(row), row["State"], _summary_of(row)) for row in clusters]
        for cluster, text in zip(clusters, _columns(rows), strict=True):
            yield f"{self._badge(_WORDS[_cluster_status(cluster)])}  {text}"
        if self.width and clusters and clusters[0]["CountFindings"]:
            yield f"\nFor the reasons and remedies: orchestray show {one_line(_name_of(clusters[0]))}"

    def _cluster(self, cluster: Any, servers: Sequence[Any]) -> Iterator[str]:
        title = one_line(f"{_name_of(cluster)}  {cluster['State']}  {_summary_of(cluster)}")
        yield f"{self._badge(_WORDS[_cluster_status(cluster)])}  {title}"
        yield ""
        yield from (f"  {row}" for row in _columns(list(_tree_rows(servers, key_text(cluster["MasterKey"])))))
        for finding in cluster["Findings"]:
            yield ""
            yield from self._finding(finding)
        if (omitted := cluster["CountFindings"] - len(cluster["Findings"])) > 0:
            yield f"\n{pluralize(omitted, 'more finding is', 'more findings are')} not shown."
        yield ""
        if any(" rebuild " in command for finding in cluster["Findings"] for command in finding["Commands"]):
            yield from self._prose(_BEFORE_A_REBUILD)
        for run in cluster["Running"]:
            what = f"{run['Name']} of {key_text(run['InstanceKey'])}"
            yield from self._prose(f"Running: {what}, since {run['StartedAt']} (UID {run['UID']})")
        if cluster["RecoveryUID"]:
            yield f"To review the recovery: orchestray explain {one_line(cluster['RecoveryUID'])}"
        if cluster["State"] not in ("No master", "Recovering"):
            if untested := cluster.get("Untested"):
                yield from self._prose(f"Not tested: {'; '.join(untested)}")
            yield from self._prose(f"If the master died: {_outlook_of(cluster)}")

    def _finding(self, finding: Any) -> Iterator[str]:
        word = "ADVICE" if finding["Severity"] == "info" else finding["Severity"].upper()
        yield f"{self._badge(word)}  {one_line(key_text(finding['InstanceKey']))}  {finding['Code']}"
        for name in ("Reason", "Detail", "Remedy"):
            if finding[name]:
                first, *rest = self._prose(finding[name], 10)
                yield from (f"  {name + ':':<8}{first[10:]}", *rest)


def _name_of(cluster: Any) -> str:
    return str(cluster["ClusterAlias"] or cluster["ClusterName"])


def _summary_of(cluster: Any) -> str:
    servers = pluralize(cluster["CountInstances"], "server")
    running = "".join(f", {run['Name']} running" for run in cluster["Running"])
    return str(cluster["Sentence"] or f"{servers}, master {key_text(cluster['MasterKey'])}{running}")


def _outlook_of(cluster: Any) -> str:
    successor = cluster["Successor"]
    if successor["Outcome"] == "none":
        return f"no automatic failover, because {successor['Reason']}"
    if not successor["InstanceKey"]["Port"]:
        return f"the group would elect a primary, {successor['Loss']}"
    return f"{key_text(successor['InstanceKey'])} would take over, {successor['Loss']}"


def _tree_rows(servers: Sequence[Any], master: str) -> Iterator[tuple[str, ...]]:
    """Yield a row for each server, below its source. The master's tree comes first."""
    by_name = {key_text(server["InstanceKey"]): server for server in servers}
    replicas: dict[str, list[str]] = {}
    for name, server in by_name.items():
        replicas.setdefault(key_text(server["SourceKey"]), []).append(name)
    seen: set[str] = set()
    for top in sorted(by_name, key=lambda name: (name != master, by_name[name]["Depth"])):
        waiting = [(top, 0)]
        while waiting:
            name, depth = waiting.pop()
            if name not in seen:
                seen.add(name)
                branch = "  " * (depth - 1) + "+ " if depth else ""
                yield (branch + name, *_server_cells(by_name[name]))
                waiting += ((replica, depth + 1) for replica in reversed(replicas.get(name, ())))


def _server_cells(server: Any) -> tuple[str, ...]:
    if not server["IsReachable"]:
        return server["Role"], "unreachable", "", "", "", "" if server["Tone"] == "down" else server["Brief"]
    has_threads = server["Receiver"] not in ("none", "unknown")
    lag = "" if server["LagSeconds"] is None else f"lag {server['LagSeconds']} s"
    delay = f" (delayed by {server['DelaySeconds']} s)" if server["DelaySeconds"] else ""
    return (
        server["Role"],
        "read-only" if server["IsReadOnly"] else "writable",
        f"IO {server['Receiver']}, SQL {server['Applier']}" if has_threads else "",
        (lag + delay).strip(),
        "semi-sync" if server["IsSemiSync"] else "",
        server["Brief"],
    )


def _columns(rows: Iterable[Sequence[str]]) -> list[str]:
    """Align the cells, and leave out the columns that are empty."""
    cells = [[one_line(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True) if width).rstrip()
        for row in cells
    ]
