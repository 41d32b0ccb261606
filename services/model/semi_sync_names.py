"""The names of semi-sync variables, which differ by the plugin that is loaded, not by the server's version.

MySQL has plugins with new names since 8.0.26 and still loads the old ones; the plugin of the source can be of
one kind and that of the replica of the other. MariaDB has the old names.
"""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["NEW_NAMES", "OLD_NAMES", "SemiSyncNames"]


@dataclass(frozen=True, slots=True)
class SemiSyncNames:
    """What the plugins call a source and a replica, and the variables that are named after it.

    Status variables begin with a capital letter (``Rpl_…``) in what a server shows.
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
        """How many replicas must acknowledge. MariaDB has no such variable and waits for one."""
        return f"rpl_semi_sync_{self.source}_wait_for_{self.replica}_count"

    @property
    def wait_no_replica(self) -> str:
        return f"rpl_semi_sync_{self.source}_wait_no_{self.replica}"

    @property
    def timeout(self) -> str:
        """In milliseconds."""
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
