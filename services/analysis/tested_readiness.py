"""Turns the leader's test of the replication login into a finding, and says what it has not shown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from services.analysis.codes import AnalysisCode
from services.analysis.finding import Finding
from services.model.advice import Command, Prose
from services.model.instance import Instance


def login_findings(master: Instance) -> Iterator[Finding]:
    if (test := master.login_test) is not None and test.failure and test.master == master.key:
        reason = f"if {master.key} died, the replicas could not log in to its successor"
        fix = Prose(f"{test.fix}; then run ", Command("test-replication-login", master.key))
        yield Finding(
            AnalysisCode.REPLICATION_LOGIN, master.key, reason, fix, test.failure, "replication login fails"
        )


def untested_needs(master: Instance, replicas: Sequence[Instance], *, is_testing: bool) -> Iterator[str]:
    """Name what a failover needs, but no test has confirmed."""
    if not replicas or master.is_group_member:
        return
    if not is_testing:
        yield "the replication login (a node tests it if failover and TestReplicationLogins are on)"
    elif (test := master.login_test) is None or test.master != master.key:
        yield "the replication login, whose test has not been completed yet"
    elif test.untested:
        yield from test.untested
    elif master.is_mariadb:
        yield "the passwords in the replicas' channels, which MariaDB does not reveal"
    if replicas[1:]:
        yield "the network between the replicas"
