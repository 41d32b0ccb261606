"""Recognizes a poll that has timed out. It shows no repair, so the server's findings must not end with it."""

from __future__ import annotations

from dataclasses import replace

from services.model.instance import CheckOutcome, Instance


def is_stalled(server: Instance) -> bool:
    """Return whether a server that has been polled accepts logins, but does not finish a poll."""
    is_late = server.last_check_outcome in (CheckOutcome.STALLED, CheckOutcome.FAILED)
    return is_late and bool(server.seen_at) and not server.last_check_errno


def has_timed_out(server: Instance) -> bool:
    return is_stalled(server) or (server.last_check_outcome.is_timeout and bool(server.seen_at))


def as_last_seen(server: Instance) -> Instance:
    """Let the last successful poll count as valid if the latest one has timed out."""
    return replace(server, is_last_check_valid=True) if has_timed_out(server) else server
