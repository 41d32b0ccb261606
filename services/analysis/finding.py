"""One thing that is wrong with one server, as the log, the alerts, the client and the page show it."""

from __future__ import annotations

import re
from dataclasses import dataclass

from services.analysis.catalog import CATALOG, Consequence, Severity
from services.analysis.codes import AnalysisCode
from services.model.keys import InstanceKey

__all__ = ["Finding", "from_message", "split_message"]

_FIX_BEGINS = re.compile(
    r"(?:^|[:;] )(?=`|(?:add|break|check|compare|correct|enable|end|fetch|finish|fix|give|point|raise|remove|"
    r"repair|replace|run|save|see|set|start|starting|unblock|upgrade|wait|"
    r"if it|once its|only if|to continue|to keep|unless|GRANT|DurabilityPolicy makes|the policy is)\b)"
)
_FIX_IN_BRACKETS = re.compile(r"(.+) \((?:fix: |(?=run |restart ))(.+)\)")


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

    @property
    def consequence(self) -> Consequence:
        return CATALOG[self.code].consequence

    @property
    def severity(self) -> Severity:
        return self.consequence.severity

    @property
    def meaning(self) -> str:
        return CATALOG[self.code].meaning.replace("`", "")

    def __str__(self) -> str:
        detail = f" ({self.detail})" if self.detail else ""
        return f"{self.code}: {self.server} ({self.severity}): {self.reason}{detail}; {self.remedy}"


def split_message(message: str) -> tuple[str, str]:
    """Split a message into its cause and its fix, which begins at the first instruction. Only for display."""
    if bracketed := _FIX_IN_BRACKETS.fullmatch(message):
        return bracketed[1], bracketed[2]
    match = _FIX_BEGINS.search(message)
    return (message[: match.start()], message[match.end() :]) if match else (message, "")


def from_message(
    code: AnalysisCode, server: InstanceKey, message: str, *, detail: str = "", label: str = ""
) -> Finding:
    """Build a finding from a message with a cause and a fix. The table supplies the part that it lacks."""
    (cause, fix), row = split_message(message), CATALOG[code]
    cause = cause or f"{server}: {_as_clause(row.meaning)}"
    return Finding(code, server, cause, fix or _as_clause(row.remedy.format(server=server)), detail, label)


def _as_clause(sentence: str) -> str:
    return sentence[:1].lower() + sentence[1:].removesuffix(".")
