"""Messages quoted in the documentation match the code, so that users can search for them."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.support.paths import ROOT

SECTIONS = (
    ("operate/monitoring", "Errors of `/api/health`"),
    ("operate/monitoring", "Warnings of `/api/health`"),
    ("reference/api", "Which node to ask"),
)
"""Each table row in these sections begins with a message, in which ``…`` marks the variable parts."""


def _string_literals() -> Iterator[str]:
    """Yield every string literal of the product, with NUL in place of interpolated values."""
    for folder in ("actors", "api", "services"):
        for file in (ROOT / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
                if isinstance(node, ast.Constant) and isinstance(node.value, str):
                    yield node.value
                elif isinstance(node, ast.JoinedStr):
                    parts = (part.value if isinstance(part, ast.Constant) else "\0" for part in node.values)
                    yield "".join(map(str, parts))


def _quoted_messages() -> Iterator[str]:
    for page, heading in SECTIONS:
        text = (ROOT / "docs" / f"{page}.md").read_text(encoding="utf-8")
        section = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for cell in re.findall(r"^\| (`[^|]*) \|", section, re.MULTILINE):
            yield from re.findall(r"`([^`]+)`", cell)
    page = (ROOT / "docs/operate/monitoring.md").read_text(encoding="utf-8")
    for cell in re.findall(r"^\| `[a-z]+` \| [^|]+ \| ([^|]+) \|$", page, re.MULTILINE):
        yield from re.findall(r"`([^`]+)`", cell)  # parts of events to watch for


def test_quoted_messages_exist_in_the_code() -> None:
    texts = "\n".join(_string_literals())
    quoted = list(_quoted_messages())
    assert len(quoted) > 15
    parts = {part.strip() for message in quoted for part in message.split("…") if part.strip()}
    assert {part for part in parts if part not in texts} == set()
