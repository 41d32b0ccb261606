"""Links between documentation pages point to files and sections that exist, and not to their own page."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.paths import ROOT

PAGES = (*ROOT.glob("*.md"), *sorted(ROOT.glob("docs/**/*.md")))
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)")


def _anchor(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-")


def _anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the page's headings."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    return set(map(_anchor, re.findall(r"^#+ (.+)$", text, re.MULTILINE)))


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


def test_no_page_links_to_itself() -> None:
    """A link to a section of the same page is written without the file, and leads out of its own section."""
    circular = []
    for page in PAGES:
        for section in re.split(r"(?m)^(?=#+ )", page.read_text(encoding="utf-8")):
            own = _anchor(section.partition("\n")[0].lstrip("#"))
            for file, anchor in LINK.findall(section):
                if (page.parent / file).resolve() == page.resolve() or (not file and anchor == own):
                    circular.append(f"{page.relative_to(ROOT)}: {file}#{anchor}")
    assert not circular
