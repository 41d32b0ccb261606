"""Links between documentation pages point to files and sections that exist."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import ROOT

PAGES = (*ROOT.glob("*.md"), *sorted(ROOT.glob("docs/**/*.md")))
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)")


def _anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the page's headings."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings}


def test_every_link_points_to_an_existing_file_and_section() -> None:
    found, broken = 0, []
    for page in PAGES:
        for file, anchor in LINK.findall(page.read_text(encoding="utf-8")):
            found += 1
            target = (page.parent / file).resolve() if file else page
            if not target.exists() or (anchor and anchor not in _anchors(target)):
                broken.append(f"{page.relative_to(ROOT)}: {file}#{anchor}")
    assert found > 50
    assert not broken
