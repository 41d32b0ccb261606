"""Tests share code only through support modules, and get their coordinators from one builder."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.support.paths import ROOT


def syntax_nodes(pattern: str) -> Iterator[tuple[str, ast.AST]]:
    """Yield each syntax node with its file. To save time, parse only files that match the pattern."""
    for file in sorted((*ROOT.glob("tests/**/*.py"), *ROOT.glob("scripts/**/*.py"))):
        source = file.read_text(encoding="utf-8")
        if re.search(pattern, source):
            name = file.relative_to(ROOT).as_posix()
            yield from ((name, node) for node in ast.walk(ast.parse(source)))


def imported_names(node: ast.AST) -> list[str]:
    """Return every component of the dotted names in an import statement."""
    if not isinstance(node, ast.Import | ast.ImportFrom):
        return []
    dotted = [getattr(node, "module", None) or "", *(alias.name for alias in node.names)]
    return ".".join(dotted).split(".")


def test_no_test_module_is_imported() -> None:
    test_modules = {file.stem for file in ROOT.glob("tests/**/test_*.py")}
    imports = [
        f"{file}: {ast.unparse(node)}"
        for file, node in syntax_nodes(r"(?<!def )\btest_")
        if test_modules.intersection(imported_names(node))
    ]
    assert imports == [], "move the shared code to a module that contains no tests"


def test_only_the_builder_constructs_a_coordinator() -> None:
    files = [
        file
        for file, node in syntax_nodes(r"\bCoordinator\(")
        if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] == "Coordinator"
    ]
    assert files == ["tests/support/changes/coordinators.py"], "use build_coordinator"
