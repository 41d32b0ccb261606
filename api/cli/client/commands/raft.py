"""Commands that query the raft cluster or request an election."""

from __future__ import annotations

from api.cli.client import printers
from api.cli.client.command import change, query

RAFT = (
    query("raft-leader", "raft-leader", printers.text, "Get identity of raft leader", needs_leader=True),
    query("raft-health", "raft-health", printers.text, "Check if this node is part of a raft quorum"),
    query(
        "raft-leader-hostname",
        "status",
        printers.details_hostname,
        "Get hostname of raft leader",
        needs_leader=True,
    ),
    change(
        "raft-elect-leader",
        "raft-yield-hint/{hostname}",
        printers.details_text,
        "Request a raft election, with a hint (-H) at the host name of the new leader",
    ),
)
