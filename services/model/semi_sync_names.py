"""The names of the semi-sync variables, which depend on the loaded plugin rather than the server version.

MySQL 8.0.26 added plugins with new names, but the old plugins can still be loaded. A server can mix an old
source plugin with a new replica plugin, or the reverse. MariaDB uses the old names.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class SemiSyncNames:
    """Builds semi-sync variable names from a plugin's terms for source and replica.

    The names are in lower case, although the server capitalizes status variables (``Rpl_…``).
    """

    source: str
    replica: str

    @property
    def source_enabled(self) -> str:
        return f"rpl_semi_sync_{self.source}_enabled"

    @property
    def wait_point(self) -> str:
        return f"rpl_semi_sync_{self.source}_wait_point"

    @property
    def wait_count(self) -> str:
        """Return the name of the wait count variable. MariaDB has none, and waits for one replica."""
        return f"rpl_semi_sync_{self.source}_wait_for_{self.replica}_count"

    @property
    def wait_no_replica(self) -> str:
        return f"rpl_semi_sync_{self.source}_wait_no_{self.replica}"

    @property
    def timeout(self) -> str:
        """Return the name of the timeout variable, whose value is in milliseconds."""
        return f"rpl_semi_sync_{self.source}_timeout"

    @property
    def source_status(self) -> str:
        return f"rpl_semi_sync_{self.source}_status"

    @property
    def source_clients(self) -> str:
        return f"rpl_semi_sync_{self.source}_clients"

    @property
    def source_no_tx(self) -> str:
        return f"rpl_semi_sync_{self.source}_no_tx"

    @property
    def replica_enabled(self) -> str:
        return f"rpl_semi_sync_{self.replica}_enabled"

    @property
    def replica_status(self) -> str:
        return f"rpl_semi_sync_{self.replica}_status"


NEW_NAMES = SemiSyncNames("source", "replica")
OLD_NAMES = SemiSyncNames("master", "slave")
