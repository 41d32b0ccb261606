"""An account that can write despite ``read_only``."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ExemptAccount:
    user: str
    host: str
    revokes: tuple[str, ...]
    """The statements that remove the privilege, from the account or from its roles."""
    is_expected: bool
    """Whether it is orchestray's own account or a local administrator."""

    def __str__(self) -> str:
        return quoted_account(self.user, self.host)


def quoted_account(*names: str) -> str:
    return "@".join("'" + name.replace("'", "''") + "'" for name in names)
