"""Records the commit on which each part has passed, in one file that can be copied to another machine."""

from __future__ import annotations

import subprocess
from pathlib import Path

_SOURCE = ("actors", "api", "services", "orchestray", "deploy", "pyproject.toml", "constraints.txt")
_MODIFIED = "+modified"
_GIT_SECONDS = 60


class PassedParts:
    """The lines of ``file`` are ``PART COMMIT``. ``checkout`` is the repository that is tested."""

    def __init__(self, file: Path, checkout: Path) -> None:
        self._file = file
        self._checkout = checkout
        lines = file.read_text(encoding="utf-8-sig").splitlines() if file.exists() else []
        self.commits: dict[str, str] = {}
        for number, words in enumerate(map(str.split, lines), 1):
            if len(words) == 2:
                self.commits[words[0]] = words[1]
            elif words:
                raise ValueError(f"line {number} of {file} is not PART COMMIT: correct or delete it")

    def current_commit(self) -> str:
        """Return the commit of the checkout, with a suffix if its source has uncommitted changes."""
        head = self._git("rev-parse", "--short=12", "HEAD")
        if head is None:
            return "unknown"
        return head if self._changed_since(head) == [] else head + _MODIFIED

    def record(self, part: str, commit: str | None) -> None:
        """Store the commit on which the part has passed, or with None that it has failed."""
        if commit is None:
            self.commits.pop(part, None)
        else:
            self.commits[part] = commit
        text = "".join(f"{name} {passed_on}\n" for name, passed_on in self.commits.items())
        self._file.parent.mkdir(parents=True, exist_ok=True)
        draft = self._file.with_suffix(".new")
        draft.write_text(text, encoding="utf-8")
        draft.replace(self._file)

    def why_outdated(self, part: str) -> str:
        """Return why the part's result may not hold for the source in the checkout, or ""."""
        commit = self.commits[part]
        if commit.endswith(_MODIFIED):
            return "the source had uncommitted changes"
        changed = self._changed_since(commit)
        if changed is None:
            return "this checkout lacks that commit"
        if len(changed) > 1:
            return f"{len(changed)} source files have changed since"
        return f"{changed[0]} has changed since" if changed else ""

    def _changed_since(self, commit: str) -> list[str] | None:
        changed = self._git("diff", "--name-only", "--end-of-options", commit, "--", *_SOURCE)
        new = self._git("ls-files", "--others", "--exclude-standard", "--", *_SOURCE)
        return None if changed is None or new is None else [*changed.splitlines(), *new.splitlines()]

    def _git(self, *arguments: str) -> str | None:
        command = ["git", "-C", str(self._checkout), *arguments]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=_GIT_SECONDS, check=True)
        except (OSError, subprocess.SubprocessError):
            return None
        return done.stdout.strip()
