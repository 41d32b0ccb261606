"""A master's replication channel to a source outside its cluster (``ExternalSourceFilters``)."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.keys import InstanceKey

__all__ = ["ExternalChannel"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExternalChannel:
    """The settings that recreate the channel on another server. The password is never part of them."""

    name: str = ""
    source: InstanceKey
    user: str = ""
    options: tuple[tuple[str, str], ...] = ()
    """The options of CHANGE REPLICATION SOURCE, with their SQL literals."""
    filters: tuple[tuple[str, str], ...] = ()
    """The replication filters, by their columns in SHOW REPLICA STATUS."""
    receives: bool = True
    applies: bool = True
    """Like ``receives``, False only if an operator has stopped the thread."""
    origins: tuple[str, ...] = ()
    """The UUIDs, or on MariaDB the server ids, of the transactions that arrive through the channel."""
    unlogged_gtids: tuple[str, ...] = ()
    """MariaDB: the positions in domains that the master never logged, as after loading a dump."""
    error: str = ""
    obstacle: str = ""
    """The reason why no other server could resume the channel at the right position, and the fix."""
