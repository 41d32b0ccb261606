"""One thing that is wrong with one server, as the log, the alerts, the client and the page show it."""

from __future__ import annotations

from dataclasses import dataclass

from services.analysis.catalog import CATALOG, Consequence, Severity
from services.analysis.codes import AnalysisCode
from services.model.advice import NO_ADVICE, Advice, Prose
from services.model.keys import InstanceKey


@dataclass(frozen=True, slots=True)
class Finding:
    code: AnalysisCode
    server: InstanceKey
    reason: str
    """A clause that names the server and what is wrong with it."""
    remedy: str
    detail: str = ""
    """The evidence, such as the server's own error message."""
    label: str = ""
    """A few words for the server's place in a tree. Without them, the code's meaning is shown."""
    is_pending: bool = False
    """Whether orchestray is about to handle it, so that the remedy asks for nothing."""

    @property
    def consequence(self) -> Consequence:
        return CATALOG[self.code].consequence

    @property
    def severity(self) -> Severity:
        return self.consequence.severity

    @property
    def meaning(self) -> str:
        return CATALOG[self.code].meaning.replace("`", "")

    @property
    def advice(self) -> Advice:
        return Advice(self.reason, self.remedy)

    def __str__(self) -> str:
        detail = f" ({self.detail})" if self.detail else ""
        return f"{self.code}: {self.server} ({self.severity}): {self.reason}{detail}; {self.remedy}"


def finding_of(
    code: AnalysisCode, server: InstanceKey, advice: Advice = NO_ADVICE, *, detail: str = "", label: str = ""
) -> Finding:
    """Build a finding. The catalog supplies the cause or the fix if the advice lacks it."""
    row = CATALOG[code]
    cause = advice.cause or f"{server}: {_as_clause(row.meaning)}"
    return Finding(code, server, cause, advice.fix or _as_clause(row.remedy_for(server)), detail, label)


def _as_clause(sentence: str) -> str:
    parts = list(Prose(sentence).parts)
    if isinstance(first := parts[0], str):
        parts[0] = first[:1].lower() + first[1:]
    if isinstance(last := parts[-1], str):
        parts[-1] = last.removesuffix(".")
    return Prose(*parts)
