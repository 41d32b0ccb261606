"""Commands that preview a recovery or explain a past one."""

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
        "Show the server states that a recovery (--uid) saw, and recompute its decision",
    ),
)
