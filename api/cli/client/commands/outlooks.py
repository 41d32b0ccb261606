"""Commands that say what a recovery would do, and what one did."""

from __future__ import annotations

from api.cli.client import outlook_printers
from api.cli.client.command import HINT, query

__all__ = ["OUTLOOKS"]

OUTLOOKS = (
    query(
        "outlook",
        "v2/clusters",
        outlook_printers.clusters,
        "",
        "Show for each cluster which replica would be promoted if its master died now, or why none would",
    ),
    query(
        "rehearse",
        "v2/clusters/{hint}/rehearsal",
        outlook_printers.rehearsal,
        HINT,
        "Show what would happen if the master of a cluster died now, step by step",
    ),
    query(
        "explain",
        "v2/recoveries/{uid}",
        outlook_printers.explanation,
        "uid",
        "Show what a recovery (--uid) decided and why, and how long each step took",
    ),
    query(
        "replay",
        "v2/recoveries/{uid}",
        outlook_printers.replay,
        "uid",
        "Show the servers on which a recovery (--uid) decided, and decide on them again",
    ),
)
