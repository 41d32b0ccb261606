"""A replica as its source lists it: in ``SHOW REPLICAS``, and in the process list."""

from __future__ import annotations

from services.model.value import Value


class ReportedReplica(Value, frozen=True, kw_only=True, order=True):
    """A connected replica. Its ids are reliable, but the host and port that it reports may be unreachable."""

    hostname: str = ""  # its report_host; "" if it reports none
    port: int = 0
    server_id: int = 0
    server_uuid: str = ""  # empty on MariaDB


class DumpThread(Value, frozen=True, order=True):
    """The connection of a replica or of another binary log reader."""

    host: str
    user: str

    def __str__(self) -> str:
        return f"{self.user}@{self.host}"
