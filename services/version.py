"""The version and build ID, such as ``0.6.0+g1a2b3c4``. Outside a git checkout, the ID is a source digest."""

from __future__ import annotations

import contextlib
import hashlib
from pathlib import Path

RELEASE = "0.6.0"
"""The release number, which must match pyproject.toml."""


def build_id(root: Path) -> str:
    """Return the build ID of the source in ``root``. It only reads files, as every process start calls it."""
    with contextlib.suppress(OSError, StopIteration):
        return f"g{_head_commit(root / '.git')[:7]}"
    digest = hashlib.sha256()
    for package in ("actors", "api", "services"):
        for file in sorted((root / package).rglob("*.py")):
            digest.update(file.read_bytes())
    return f"s{digest.hexdigest()[:7]}"


def _head_commit(git: Path) -> str:
    head = (git / "HEAD").read_text().strip()
    if not head.startswith("ref: "):
        return head
    name = head.removeprefix("ref: ")
    if (git / name).exists():
        return (git / name).read_text().strip()
    return next(line for line in (git / "packed-refs").read_text().splitlines() if line.endswith(f" {name}"))


VERSION = f"{RELEASE}+{build_id(Path(__file__).resolve().parent.parent)}"
