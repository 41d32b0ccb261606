"""Finds the binary logs that hold given transactions, by the ``Previous_gtids`` at the start of each file."""

from __future__ import annotations

from collections.abc import Sequence

from services.topology.transactions import TransactionSet

__all__ = ["files_with"]


def files_with(
    wanted: TransactionSet, previous: Sequence[tuple[str, TransactionSet]], executed: TransactionSet
) -> tuple[str, ...]:
    """Names of the files that hold a part of ``wanted``, in order.

    ``previous`` has each file with its ``Previous_gtids``, oldest first. The last file ends with what is
    ``executed`` now.
    """
    ends = [*(before for _, before in previous), executed][1:]
    return tuple(
        name
        for (name, before), end in zip(previous, ends, strict=True)
        if not ((end - before) & wanted).is_empty
    )
