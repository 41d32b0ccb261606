"""The web page is type-checked against the same declarations as the API."""

from __future__ import annotations

import re

from tests.unit.page_types import FILE, declarations


def test_the_generated_declarations_are_current() -> None:
    assert FILE.read_text(encoding="utf-8") == declarations(), "run python -m tests.unit.page_types"


def test_no_type_of_the_page_is_declared_twice() -> None:
    """TypeScript merges interfaces of the same name without an error."""
    texts = (file.read_text(encoding="utf-8") for file in FILE.parent.rglob("*.d.ts"))
    names = re.findall(r"^(?:interface|type) (\w+)", "\n".join(texts), re.MULTILINE)
    assert sorted(names) == sorted(set(names))
