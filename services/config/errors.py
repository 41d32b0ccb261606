"""Configuration errors. Their messages never contain the value of a secret.

::

    ConfigurationError        shown to the operator: every problem found, one per line
    InvalidValueError         internal: a value is invalid for its key
    ├── IgnoredValueError     a string or list entry that orchestrator ignores
    └── SuspiciousValueError  a value that orchestrator accepts; causes a warning and uses a fallback
"""

from __future__ import annotations

from collections.abc import Iterable

DEFAULT = object()
"""A marker for ``SuspiciousValueError.taken``: fall back to the key's default."""


class ConfigurationError(Exception):
    """The configuration is invalid. Each entry of ``problems`` names the file, key, value and fix."""

    def __init__(self, problems: Iterable[str]) -> None:
        self.problems = tuple(problems)
        super().__init__(self.problems)

    def __str__(self) -> str:
        return "\n".join(self.problems)


class InvalidValueError(ValueError):
    """A value is invalid. The message gives the problem and the fix; the caller adds the file and key."""


class IgnoredValueError(InvalidValueError):
    """A string is invalid, but is skipped with a warning because orchestrator ignores it."""


class SuspiciousValueError(InvalidValueError):
    """A value is probably a mistake. ``notes`` give the problem and the fix; ``taken`` is used instead."""

    def __init__(self, notes: Iterable[str], taken: object) -> None:
        self.notes = tuple(notes)
        self.taken = taken
        super().__init__("; ".join(self.notes))
