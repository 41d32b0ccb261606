"""Messages quoted in the documentation match the code, so that users can search for them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.support.paths import ROOT
from tests.unit.docs_health import source_texts

SECTIONS = (("reference/api", "Which node to ask"),)
"""Each table row in these sections begins with a message, in which ``…`` marks the variable parts."""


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
    texts = "\n".join(source_texts())
    quoted = list(_quoted_messages())
    assert len(quoted) > 10
    parts = {part.strip() for message in quoted for part in message.split("…") if part.strip()}
    assert {part for part in parts if part not in texts} == set()
