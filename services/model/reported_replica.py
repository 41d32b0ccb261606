"""A replica as its source lists it: in ``SHOW REPLICAS``, and in the process list."""

from __future__ import annotations

from dataclasses import dataclass

from services.model.fast_pickle import fast_pickle

__all__ = ["DumpThread", "ReportedReplica"]


@fast_pickle
@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class ReportedReplica:
    """A connected replica. Its ids are reliable, but the host and port that it reports may be unreachable."""

    hostname: str = ""  # its report_host; "" if it reports none
    port: int = 0
    server_id: int = 0
    server_uuid: str = ""  # empty on MariaDB


@fast_pickle
@dataclass(frozen=True, slots=True, order=True)
class DumpThread:
    """The connection of a replica or of another binary log reader."""

    host: str
    user: str
