"""The generated references are current, the index is complete, and messages name pages that exist."""

from __future__ import annotations

import re

import pytest

from api.cli.client.commands import COMMANDS
from tests.support.paths import ROOT
from tests.unit.docs_references import PAGES, findings


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_reference_is_current(page) -> None:
    assert page.read_text(encoding="utf-8") == PAGES[page](), "run python -m tests.unit.docs_references"


def test_the_commands_that_findings_name_exist_with_their_flags() -> None:
    quoted = re.findall(r"`(?:orchestray -c )?([a-z]+-[a-z-]+[^`]*)`", findings())
    named = [re.findall(r"^\S+|--[a-z-]+", words) for words in quoted]
    assert len(named) > 10
    for command, *flags in named:
        assert set(flags) <= {f"--{flag}" for flag in COMMANDS[command].flags}, command


def test_the_index_links_every_page() -> None:
    index = (ROOT / "docs/README.md").read_text(encoding="utf-8")
    pages = {str(page.relative_to(ROOT / "docs")) for page in ROOT.glob("docs/*/*.md")}
    assert pages == set(re.findall(r"\]\((\w+/[\w-]+\.md)", index))


def test_the_pages_that_the_code_and_the_deployment_files_name_exist() -> None:
    files = [*ROOT.glob("*.yaml"), *ROOT.glob("deploy/**/*.*")]
    files += [file for folder in ("actors", "api", "services") for file in (ROOT / folder).rglob("*.py")]
    named = {
        path for file in files for path in re.findall(r"docs/[\w/-]+\.md", file.read_text(encoding="utf-8"))
    }
    assert len(named) > 5
    assert [path for path in named if not (ROOT / path).exists()] == []
