"""A master's replication channel to a source outside its cluster (``ExternalSourceFilters``)."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.keys import InstanceKey

Filters = tuple[tuple[str, str], ...]
"""Replication filters, by their columns in SHOW REPLICA STATUS."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerFilters:
    """The filters that are not tied to a channel, and so would also apply to a channel to the cluster."""

    rules: Filters = ()
    is_lasting: bool = False
    """Whether they are known to come from the option file, so that a restart brings them back."""
    removal: str = ""
    """The statements that leave them only on the external channel."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExternalChannel:
    """The settings that recreate the channel on another server. The password is never part of them."""

    name: str = ""
    source: InstanceKey
    user: str = ""
    options: tuple[tuple[str, str], ...] = ()
    """The options of CHANGE REPLICATION SOURCE, with their SQL literals."""
    filters: Filters = ()
    server_filters: ServerFilters = ServerFilters()
    acknowledges: bool = False
    """Whether replica-side semi-sync is enabled, so that the source may rely on this channel."""
    receives: bool = True
    applies: bool = True
    """Like ``receives``, False only if an operator has stopped the thread."""
    is_stopped: bool = False
    """Whether both threads are stopped, by an operator or by an error."""
    origins: tuple[str, ...] = ()
    """The UUIDs, or on MariaDB the server ids, of the transactions that arrive through the channel."""
    unlogged_gtids: tuple[str, ...] = ()
    """MariaDB: the positions in domains that the master never logged, as after loading a dump."""
    skipped: tuple[tuple[str, str], ...] = ()
    """MariaDB: a domain's last logged GTID and its position, if filters have skipped all in between."""
    unsupported: tuple[str, ...] = ()
    """The settings in use that cannot be copied."""
    unknown: tuple[str, ...] = ()
    """The columns with a value that this version of orchestray does not know."""
    error: str = ""
    obstacle: str = ""
    """The reason why no other server could resume the channel at the right position, and the fix."""
