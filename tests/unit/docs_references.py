"""Generates the references and the runbook's rows: ``python -m tests.unit.docs_references``."""

from __future__ import annotations

import contextlib
import io

from api.cli.client.commands import COMMANDS
from api.cli.client.help import BUILT_IN, example
from api.cli.client.options import OPTION_HELP
from api.cli.main import main
from services.analysis.catalog import CATALOG, POLL_TRIGGERS, Consequence, Severity, severity_of
from services.analysis.codes import AnalysisCode
from services.analysis.waiting_commits import BLOCKED_CODES
from services.model.advice import commands_of
from services.model.keys import InstanceKey
from services.model.tags import EFFECTIVE_TAGS
from tests.support.paths import ROOT
from tests.unit.docs_health import health_lines
from tests.unit.docs_metrics import metrics_lines

_NOTICE = "<!-- Written by python -m tests.unit.docs_references -->"
_OPTIONS_WITH_VALUES = {"cluster": "-a ALIAS", "pattern": "--pattern '^db'"}
_RUNBOOK = ROOT / "docs/operate/runbook.md"
_TITLES = {
    Consequence.NO_MASTER: "There is no master",
    Consequence.WRITES_STOPPED: "Writes are stopped",
    Consequence.WRITES_AT_RISK: "Writes are split, or at risk",
    Consequence.SERVER: "A server is not doing its job",
    Consequence.FAILOVER: "The next failover is in danger",
    Consequence.ADVICE: "Advice",
}
_VERDICT_ONLY = {
    AnalysisCode(f"{name}StructureWarning")
    for name in (
        "ReplicaUnreachable", "ReplicaFailed", "ReplicaStopped", "ReplicaLagging", "SkippedTransaction",
        "UnverifiedTables", "ExposedReaders", "NoSuccessor", "FailoverWouldBlockWrites", "MasterNotRouted",
        "SuccessorNotRouted", "RetiredReplica", "FailoverHeldBack", "ReplicationLogin", "ProxyOnOldMaster",
        "ProxyNotFollowing",
    )
}  # fmt: skip
_SHARED_MEANINGS = {
    AnalysisCode.DEAD_MASTER: "The master is unreachable, and no replica is replicating from it.",
    AnalysisCode.DEAD_MASTER_WITHOUT_REPLICAS: "The master is unreachable, and has no reachable replica.",
    AnalysisCode.COMMITS_BLOCKED: "Commits hang, because too few semi-sync replicas are connected.",
    AnalysisCode.MASTER_WITH_STUCK_COMMITS: "The master is up, but cannot commit or is out of connections.",
    AnalysisCode.UNPROTECTED_MASTER: "The master commits without waiting for a semi-sync replica.",
    AnalysisCode.UNREACHABLE_MASTER: "The master cannot be checked, but is not proven dead.",
}
"""What the codes of one row of the runbook have in common, by the row's first code."""


def _remedy(row) -> str:
    return row.remedy_for(InstanceKey("db2" if row.consequence is Consequence.SERVER else "db1", 3306))


def _after_reconnect(code, remedy: str) -> str:
    """`with_reconnect_remedy` adds this to a finding only if it can help, so the catalog lacks it."""
    first = "If commits wait for a replica that is up, first run `reconnect-replicas`."
    return f"{first} {remedy}" if code in BLOCKED_CODES else remedy


def findings() -> str:
    lines = [
        "# Findings", "", _NOTICE, "",
        "`orchestray show CLUSTER` prints the current findings, each with its reason and a remedy that fits.",
        "The consequence of a finding sets its severity and its [alert](../operate/monitoring.md#findings).",
        "The last column is its `Severity` in `/api/replication-analysis`, if that route lists it.",
    ]  # fmt: skip
    for consequence, title in _TITLES.items():
        lines += ["", f"## {title} ({consequence.severity})", ""]
        lines += ["| code | meaning | remedy | analysis |", "|---|---|---|---|"]
        for code, row in CATALOG.items():
            if row.consequence is consequence:
                listed = "" if code in _VERDICT_ONLY else severity_of([code])
                lines.append(
                    f"| `{code}` | {row.meaning} | {_after_reconnect(code, _remedy(row))} | {listed!s} |"
                )
    lines += [
        "", "## Only in the replication analysis", "",
        "`/api/replication-analysis` also has these codes of orchestrator. They are not findings.", "",
        "| code | meaning | analysis |", "|---|---|---|",
        *(f"| `{code}` | {row.meaning} | {severity_of([code])!s} |" for code, row in POLL_TRIGGERS.items()),
    ]  # fmt: skip
    return "\n".join((*lines, ""))


def health() -> str:
    return "\n".join(("# Health errors and warnings", "", _NOTICE, "", *health_lines(), ""))


def metrics() -> str:
    return "\n".join(("# Metrics", "", _NOTICE, "", *metrics_lines(), ""))


def runbook() -> str:
    """Return the runbook with new rows: the critical findings, and the cluster's that a command fixes."""
    rows = {}
    for code, row in CATALOG.items():
        has_command = row.consequence is not Consequence.SERVER and commands_of(_remedy(row))
        if row.consequence.severity is Severity.CRITICAL or has_command:
            rows.setdefault((row.consequence.severity, _remedy(row)), []).append(code)
    lines = ["| finding | severity | meaning | action |", "|---|---|---|---|"]
    for (severity, remedy), codes in rows.items():
        names = ", ".join(f"`{code.removesuffix('StructureWarning')}`" for code in codes)
        meaning = _SHARED_MEANINGS[codes[0]] if codes[1:] else CATALOG[codes[0]].meaning
        lines.append(f"| {names} | {severity!s} | {meaning} | {_after_reconnect(codes[0], remedy)} |")
    before, _, rest = _RUNBOOK.read_text(encoding="utf-8").partition(f"{_NOTICE}\n\n")
    return "\n".join((f"{before}{_NOTICE}\n", *lines, "", rest.partition("\n\n")[2]))


def _indented(text: str) -> list[str]:
    return [f"    {line}".rstrip() for line in text.strip().splitlines()]


def commands() -> str:
    overview = io.StringIO()
    with contextlib.redirect_stdout(overview):
        main(["help"])
    rows = [f"| `{name}` | {description} |" for name, description in BUILT_IN.items()]
    for command in dict.fromkeys(COMMANDS.values()):
        names = (*command.flags, "dry-run") if command.plans else command.flags
        flags = "".join(f" [{_OPTIONS_WITH_VALUES.get(name, f'--{name}')}]" for name in names)
        others = "".join(f". Also `{name}`" for name in command.names[1:])
        usage = example(command).removeprefix("orchestray -c ")
        rows.append(f"| `{usage}{flags}` | {command.description}{others} |")
    return "\n".join((
        "# Commands", "", _NOTICE, "", *_indented(overview.getvalue()),
        "", "## Client options", "", *_indented(OPTION_HELP),
        "", "## Client commands", "", "| after `orchestray -c` | what it does |", "|---|---|", *rows, "",
    ))  # fmt: skip


def tags() -> str:
    lines = [
        "# Tags that have an effect", "", _NOTICE, "",
        "orchestray keeps these states as tags, so do not use their names for your own. A tag counts",
        "whatever its value. `orchestray -c untag -i SERVER -t NAME` ends its effect.", "",
        "| tag | meaning | effect |", "|---|---|---|",
        *(f"| `{tag.name}` | {tag.meaning} | {tag.effect} |" for tag in EFFECTIVE_TAGS),
    ]  # fmt: skip
    return "\n".join([*lines, ""])


PAGES = {
    ROOT / "docs/reference/tags.md": tags,
    ROOT / "docs/reference/commands.md": commands,
    ROOT / "docs/reference/findings.md": findings,
    ROOT / "docs/reference/health.md": health,
    ROOT / "docs/reference/metrics.md": metrics,
    _RUNBOOK: runbook,
}

if __name__ == "__main__":
    for page, generate in PAGES.items():
        page.write_text(generate(), encoding="utf-8")
