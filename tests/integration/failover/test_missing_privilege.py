"""A recovery that is refused because of a missing privilege names the privilege and the GRANT to run."""

from __future__ import annotations

import pytest

from services.sandbox.topology import MySQLTopology
from tests.conftest import MakeTopology
from tests.support.changes.recovery_harness import RecoveryHarness


def _revoke(topology: MySQLTopology, privilege: str) -> None:
    for replica in topology.replicas:
        replica.execute(
            "SET GLOBAL super_read_only = OFF",
            "SET SESSION sql_log_bin = 0",
            f"REVOKE {privilege} ON *.* FROM orchestray@'%'",
            "SET GLOBAL super_read_only = ON",
        )


@pytest.mark.essential
async def test_the_audit_names_the_missing_privilege_and_the_grant_that_fixes_it(
    make_topology: MakeTopology,
) -> None:
    topology = make_topology(replicas=1)
    _revoke(topology, "SYSTEM_VARIABLES_ADMIN")
    harness = RecoveryHarness(topology)
    await harness.poll_all()
    replica = topology.replicas[0]
    seen = harness.seen[replica.key]
    assert seen.lacking_privileges == "SYSTEM_VARIABLES_ADMIN"
    assert seen.missing_grant.startswith("GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO ")
    topology.master.kill()
    outcome = await harness.recover()
    assert not outcome.has_successor
    audit = "\n".join(
        [*harness.journal.messages, *(entry.detail for entry in harness.journal.entries), str(outcome)]
    )
    assert f"{replica.key}" in audit
    assert "GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO the account of MySQLTopologyUser" in audit
    assert harness.writable() == []


async def test_with_managed_service_privileges_replicas_are_monitored_but_not_changed(
    make_topology: MakeTopology,
) -> None:
    topology = make_topology(replicas=2)
    withheld = "REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN, SYSTEM_USER"
    _revoke(topology, withheld)
    harness = RecoveryHarness(topology)
    await harness.poll_all()
    for replica in topology.replicas:
        seen = harness.seen[replica.key]
        assert (seen.master_key, seen.replication_running) == (topology.master.key, True)
        assert seen.lacking_privileges == withheld and seen.missing_grant.startswith("GRANT ")
    before = harness.state(*topology.replicas)
    topology.master.kill()
    outcome = await harness.recover()
    assert not outcome.has_successor
    assert "REPLICATION_SLAVE_ADMIN" in "\n".join([*harness.journal.messages, str(outcome)])
    assert harness.state(*topology.replicas) == before
