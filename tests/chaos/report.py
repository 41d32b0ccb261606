"""The report at the end of a run: counts and violations, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from tests.chaos.checker import Violation
from tests.chaos.faults import InjectedFault
from tests.chaos.history import History


def summary(
    history: History,
    done: Sequence[InjectedFault],
    manual_repairs: Sequence[str],
    violations: Sequence[Violation],
) -> dict[str, Any]:
    outcomes = Counter(registration.outcome for registration in history.registrations)
    healed = [healing.seconds for healing in history.healings]
    changes = [statement for statement in history.statements if not statement.takes_lock]
    return {
        "faults": dict(sorted(Counter(fault.kind for fault in done if fault.target).items())),
        "faults_total": sum(1 for fault in done if fault.target),
        "faults_without_victim": sum(1 for fault in done if not fault.target),
        "rounds": len(history.healings),
        "failovers": sum(1 for statement in changes if statement.makes_writable),
        "failovers_required": len(history.outages),
        "longest_required_failover_seconds": round(
            max((outage.seconds for outage in history.outages), default=0), 1
        ),
        "health_reports_checked": len(history.health_reports),
        "terms": len({election.term for election in history.elections}),
        "terms_that_acted": len({statement.term for statement in changes}),
        "statements_checked": len(changes),
        "sessions_ended_by_newer_terms": len(history.statements) - len(changes),
        "guards": history.guards,
        "refused_by_guard": history.refused_by_guard,
        "writes_acknowledged": history.writes,
        "writes_missing": len(history.missing),
        "lossless": history.lossless,
        "registrations": dict(sorted(outcomes.items())),
        "readings_checked": len(history.readings),
        "healed_after_seconds": {
            "median": round(sorted(healed)[len(healed) // 2], 1) if healed else None,
            "longest": round(max(healed), 1) if healed else None,
        },
        "done_by_hand": list(manual_repairs),
        "violations": [{"rule": violation.rule, "text": violation.text} for violation in violations],
    }


def as_text(report: dict[str, Any]) -> str:
    lines = []
    for name, value in report.items():
        if name in ("violations", "done_by_hand", "faults"):
            continue
        shown = (
            ", ".join(f"{key} {item}" for key, item in value.items()) if isinstance(value, dict) else value
        )
        lines.append(f"{name.replace('_', ' '):32} {shown}")
    lines += [f"  {count:4} {kind}" for kind, count in report["faults"].items()]
    lines += [
        f"by hand: {count} × {repair}" for repair, count in _count_by_kind(report["done_by_hand"]).items()
    ]
    lines += [f"VIOLATION of {violation['rule']}: {violation['text']}" for violation in report["violations"]]
    return "\n".join(lines)


def _count_by_kind(repairs: Sequence[str]) -> Counter[str]:
    """Count the repairs, ignoring the names of servers and transactions."""

    def plain(repair: str) -> str:
        words = repair.partition(": ")[0].split()
        return " ".join(word for word in words if not any(letter.isdigit() for letter in word))

    return Counter(map(plain, repairs))
