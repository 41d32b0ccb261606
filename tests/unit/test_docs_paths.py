"""Every repository path that the documentation mentions exists."""

from __future__ import annotations

import re

from tests.support.paths import ROOT

PAGES = (*ROOT.glob("*.md"), *sorted(ROOT.glob("docs/**/*.md")))
FOLDERS = "actors|api|deploy|docs|scripts|services|tests"
PATH = re.compile(rf"(?<![\w/.:-])(?:\./)?((?:{FOLDERS})/[\w/.*-]*\w)")
"""Matches a repository path, unless it is part of a URL or a longer path such as /api/health."""


def test_every_path_exists() -> None:
    found, missing = 0, []
    for page in PAGES:
        for path in PATH.findall(page.read_text(encoding="utf-8")):
            found += 1
            if not any(ROOT.glob(path)) and not (path.endswith(".md") and (page.parent / path).exists()):
                missing.append(f"{page.relative_to(ROOT)}: {path}")
    assert found > 40
    assert missing == []


def test_no_two_files_on_the_path_of_a_failover_share_a_name() -> None:
    page = (ROOT / "docs/development/architecture.md").read_text(encoding="utf-8")
    section = page.partition("\n## A failover\n")[2].partition("\n## ")[0]
    names = [path.rpartition("/")[2] for path in set(PATH.findall(section)) if path.endswith(".py")]
    assert len(names) > 30
    assert sorted(names) == sorted(set(names))
