"""Finds what has changed since a commit, and which tests those changes can affect. Documents are ignored."""

from __future__ import annotations

import ast
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

RECORD = "tests/passed-parts.json"
MODIFIED = "+modified"
CONTINUED = "+continued"
_SOURCE = (
    "actors", "api", "services", "orchestray", "deploy", "scripts", "pyproject.toml", "constraints.txt",
    "cluster.yaml", "compose.yaml", "Dockerfile", ".dockerignore", ".python-version",
)  # fmt: skip
_GIT_SECONDS = 60


@dataclass(frozen=True, slots=True)
class Changes:
    """The changed files, as paths from the root of the checkout."""

    source: tuple[str, ...]
    tests: tuple[str, ...]


class Checkout:
    def __init__(self, root: Path) -> None:
        self._root = root
        self._imports: dict[str, set[str]] = {}

    def commit(self) -> str:
        """Return the commit, with a suffix if the source or the tests have uncommitted changes."""
        head = self._git("rev-parse", "--short=12", "HEAD")
        if head is None:
            return "unknown"
        return head if self.changes_since(head) == Changes((), ()) else head + MODIFIED

    def changes_since(self, commit: str) -> Changes | None:
        """Return None if the commit is unknown, or had uncommitted changes."""
        paths = "--", *_SOURCE, "tests", ":(exclude)*.md", f":(exclude){RECORD}"
        first = commit.removesuffix(CONTINUED)
        changed = self._git("diff", "--name-only", "--no-renames", "--end-of-options", first, *paths)
        new = self._git("ls-files", "--others", "--exclude-standard", *paths)
        if changed is None or new is None:
            return None
        files = [*changed.splitlines(), *new.splitlines()]
        tests = tuple(file for file in files if file.startswith("tests/"))
        return Changes(tuple(file for file in files if file not in tests), tests)

    def affecting(self, changes: Changes, test_files: Iterable[str]) -> list[str]:
        """Return the changed files of ``tests`` that these test files can depend on."""
        files = list(test_files)
        used = self._with_imports(files)
        folders = tuple({file.rpartition("/")[0] + "/" for file in files})

        def is_used(file: str) -> bool:
            if Path(file).match("test_*.py") or file in used:
                return file in used
            # Data is not imported, nor is a module that a test runs as a program.
            return not file.endswith(".py") or file.startswith(folders)

        return list(filter(is_used, changes.tests))

    def _with_imports(self, files: list[str]) -> set[str]:
        found: set[str] = set()
        pending = [*files, *(f"{folder}/conftest.py" for file in files for folder in Path(file).parents)]
        while pending:
            if (file := pending.pop()) not in found:
                found.add(file)
                if file not in self._imports:
                    self._imports[file] = set(self._named_modules(file))
                pending += self._imports[file]
        return found

    def _named_modules(self, file: str) -> Iterator[str]:
        """Yield the files that it may import, or name as a plugin or a program."""
        if not (self._root / file).is_file():
            return
        for node in ast.walk(ast.parse((self._root / file).read_bytes())):
            names = []
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                names = [str(node.module), *(f"{node.module}.{alias.name}" for alias in node.names)]
            elif isinstance(node, ast.Constant) and isinstance(node.value, str) and " " not in node.value:
                names = [node.value]
            for path in (name.replace(".", "/") for name in names if name.startswith("tests.")):
                yield from (f"{path}.py", f"{path}/__init__.py", f"{path}/__main__.py")

    def _git(self, *arguments: str) -> str | None:
        command = ["git", "-C", str(self._root), *arguments]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=_GIT_SECONDS, check=True)
        except OSError, subprocess.SubprocessError:
            return None
        return done.stdout.strip()
