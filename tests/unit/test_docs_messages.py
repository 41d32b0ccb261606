"""Messages that the documentation quotes, to be searched there, are those of the code."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.support.paths import ROOT

SECTIONS = (
    ("monitoring", "Errors of `/api/health`"),
    ("monitoring", "Warnings of `/api/health`"),
    ("api", "Which node to ask"),
)
"""Their tables begin with a message. ``…`` stands for what differs."""


def _texts() -> Iterator[str]:
    """All texts of the program, with NUL where a value is filled in."""
    for folder in ("actors", "api", "services"):
        for file in (ROOT / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
                if isinstance(node, ast.Constant) and isinstance(node.value, str):
                    yield node.value
                elif isinstance(node, ast.JoinedStr):
                    parts = (part.value if isinstance(part, ast.Constant) else "\0" for part in node.values)
                    yield "".join(map(str, parts))


def _quoted() -> Iterator[str]:
    for page, heading in SECTIONS:
        text = (ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8")
        section = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for cell in re.findall(r"^\| (`[^|]*) \|", section, re.MULTILINE):
            yield from re.findall(r"`([^`]+)`", cell)
    page = (ROOT / "docs" / "monitoring.md").read_text(encoding="utf-8")
    for cell in re.findall(r"^\| `[a-z]+` \| [^|]+ \| ([^|]+) \|$", page, re.MULTILINE):
        yield from re.findall(r"`([^`]+)`", cell)  # parts of events to watch for


def test_quoted_messages_are_those_of_the_code() -> None:
    texts = "\n".join(_texts())
    quoted = list(_quoted())
    assert len(quoted) > 15
    parts = {part.strip() for message in quoted for part in message.split("…") if part.strip()}
    assert {part for part in parts if part not in texts} == set()
