"""Two separate stores allow two leaders. A node detects that on a server that both leaders would change."""

from __future__ import annotations

import re
from contextlib import ExitStack

import pytest

from services.leadership.election.lease_election import ASIDE_SECONDS
from services.sandbox.topology import TopologySpec
from tests.integration.conftest import MakeNode
from tests.support.mysql.general_log import general_log, start_general_log
from tests.support.mysql.servers import Stage
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def test_a_leader_that_finds_a_newer_term_steps_down_and_reports_why(
    stage: Stage, make_node: MakeNode
) -> None:
    """The test holds the locks that a leader with a different store would hold."""
    topology = stage.topology(TopologySpec(replicas=2, semi_sync="lossless"))
    node = make_node(settings_of(topology.accounts.orchestray, topology.master)).start()
    node.wait_settled(topology.master, topology.replicas)
    wait_until(lambda: node.leads, 10)
    term = int(re.findall(r"leads with term (\d+)", node.log_text)[-1])
    for replica in topology.replicas:
        start_general_log(replica)
    with ExitStack() as other:
        for replica in topology.replicas:
            connection = other.enter_context(replica.root())
            with connection.cursor() as cursor:
                for lock in (f"orchestray:orchestray:{term + 5}", "orchestray:orchestray"):
                    cursor.execute("SELECT GET_LOCK(%s, 0) AS taken", (lock,))
                    row = cursor.fetchone()
                    assert row is not None
                    assert row["taken"] == 1
        topology.master.kill()

        def health_error() -> str | None:
            status, reply = node.get("health")
            return str(reply["Message"]) if status == 500 else None

        error = wait_until(health_error, 20, lambda: node.log_text)
        assert f"a newer term than {term} acts on 127.0.0.1:" in error
        assert "another node uses a different store" in error
        assert not node.leads
        status, reply = node.get("disable-global-recoveries")
        assert (status, reply["Message"].startswith("Unauthorized")) == (500, True), reply
        wait_until(
            lambda: "is no longer the leader: a newer term" in node.log_text, 10, lambda: node.log_text
        )
        for replica in topology.replicas:
            assert replica.variable("read_only") == "1"
            statements = [entry.text for entry in general_log(replica, "orchestray term=")]
            assert statements == [], "the older term must change nothing and kill no connection"
    # The locks are released, so the node stands for election again and performs the failover.
    wait_until(
        lambda: "0" in [replica.variable("read_only") for replica in topology.replicas],
        ASIDE_SECONDS + 30,
        lambda: node.log_text,
    )
    assert node.leads
    wait_until(lambda: node.get("health")[0] == 200, 10, lambda: node.get("health"))
