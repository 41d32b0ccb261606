"""Generates the references of commands and findings: ``python -m tests.unit.docs_references``."""

from __future__ import annotations

import ast
import contextlib
import inspect
import io
from itertools import pairwise

from api.cli.client.commands import COMMANDS
from api.cli.client.help import BUILT_IN, example
from api.cli.client.options import OPTION_HELP
from api.cli.main import main
from services.analysis.codes import AnalysisCode
from services.analysis.severity import severity_of
from tests.support.paths import ROOT

_NOTICE = "<!-- Written by python -m tests.unit.docs_references -->"


def findings() -> str:
    body = ast.parse(inspect.getsource(AnalysisCode)).body[0].body
    texts = {
        member.targets[0].id: " ".join(text.value.value.split())
        for member, text in pairwise(body)
        if isinstance(member, ast.Assign) and isinstance(text, ast.Expr)
    }
    failures, warnings = [], []
    for code in list(AnalysisCode)[1:]:
        meaning, action = texts[code.name].split(" Action: ")
        is_warning = code.value.endswith("StructureWarning")
        severity = severity_of(AnalysisCode.NO_PROBLEM, [code]) if is_warning else severity_of(code, ())
        (warnings if is_warning else failures).append(
            f"| `{code}` | {severity.name.lower()} | {meaning} | {action} |"
        )
    head = ("| code | severity | meaning | action |", "|---|---|---|---|")
    return "\n".join((
        "# Findings", "", _NOTICE, "",
        "`orchestray -c replication-analysis` lists the current findings. Their `Reasons` name the servers",
        "and the exact [command](commands.md).",
        "[Monitoring](../operate/monitoring.md#findings) says which to page for.",
        "", "## Failures", "", *head, *failures,
        "", "## Structure warnings", "", *head, *warnings, "",
    ))  # fmt: skip


def _indented(text: str) -> list[str]:
    return [f"    {line}".rstrip() for line in text.strip().splitlines()]


def commands() -> str:
    overview = io.StringIO()
    with contextlib.redirect_stdout(overview):
        main(["help"])
    rows = [f"| `{name}` | {description} |" for name, description in BUILT_IN.items()]
    for command in dict.fromkeys(COMMANDS.values()):
        flags = "".join(f" [--{flag}]" for flag in (*command.flags, *["dry-run"] * command.plans))
        others = "".join(f". Also `{name}`" for name in command.names[1:])
        usage = example(command).removeprefix("orchestray -c ")
        rows.append(f"| `{usage}{flags}` | {command.description}{others} |")
    return "\n".join((
        "# Commands", "", _NOTICE, "", *_indented(overview.getvalue()),
        "", "## Client options", "", *_indented(OPTION_HELP),
        "", "## Client commands", "", "| after `orchestray -c` | what it does |", "|---|---|", *rows, "",
    ))  # fmt: skip


PAGES = {ROOT / "docs/reference/commands.md": commands, ROOT / "docs/reference/findings.md": findings}

if __name__ == "__main__":
    for page, generate in PAGES.items():
        page.write_text(generate(), encoding="utf-8")
