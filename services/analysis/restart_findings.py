"""Findings about IO threads that orchestray does not restart."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose, joined
from services.model.instance import Instance, ThreadState
from services.model.plurals import name_list
from services.model.poll_timeouts import as_last_seen
from services.model.receiver_restarts import failed_reconnects, lacks_stored_login, unstored_login_advice
from services.model.tags import FAILED_RECONNECT


def restart_findings(master: Instance, servers: Sequence[Instance]) -> Iterator[Finding]:
    for server in servers:
        if lacks_stored_login(server, master) and as_last_seen(server).is_last_check_valid:
            advice = unstored_login_advice(server)
            reason = (
                f"{advice.cause}, so it cannot reconnect once its IO thread has stopped: a failover would "
                "lose it, and semi-sync cannot be enabled there"
            )
            yield Finding(
                AnalysisCode.LOGIN_NOT_STORED, server.key, reason, advice.fix, label="login not stored"
            )
    failed = [
        replica.key
        for replica in failed_reconnects(master, servers)
        if not replica.is_last_check_valid or replica.receiver_state is not ThreadState.RUNNING
    ]
    if failed:
        reason = (
            f"{name_list(failed)} did not reconnect after orchestray restarted the IO thread, "
            "so the IO threads of the other replicas are restarted only to restore commits"
        )
        untag = joined((Prose(Command("untag", key, f"-t {FAILED_RECONNECT}")) for key in failed), " and ")
        fix = Prose(
            "repair or retire that replica, and check that the others could log in again; or, if the cause "
            "does not affect them, run ",
            untag,
        )
        yield Finding(AnalysisCode.RESTARTS_HELD_BACK, master.key, reason, fix, label="restarts held back")
