"""A replica that was down during the failover reconnects to the old master and acknowledges its commits."""

import pytest

from tests.support.changes.dba_actions import commit, execute, rows_of
from tests.support.changes.healing import self_healing_cluster

pytestmark = pytest.mark.long


@pytest.mark.parametrize("then", ["disabled", "restarted"])
def test_the_old_master_is_not_wiped_although_the_replica_no_longer_acknowledges(server_binary, then):
    """A locked account hides the old master from the node, as a partition would."""
    with self_healing_cluster(server_binary, 3) as cluster:
        old, *others, absent = cluster.servers
        option = absent.flavour.to_dialect("rpl_semi_sync_replica_enabled").replace("_", "-")
        cluster.start_node(InstancePollSeconds=1, UnresponsiveMasterSeconds=3).wait_settled()
        absent.kill()
        cluster.until(lambda: commit(old) and "no longer blocks failover" in cluster.node.log_text, 60)
        old.execute("SET sql_log_bin = 0", "ALTER USER orchestray ACCOUNT LOCK")
        old.pause()
        new = cluster.master(others)
        cluster.node.wait_for_log("promoted .* in place of", 30)
        old.resume()
        absent.options[option] = "ON"
        absent.write_configuration()
        absent.start()
        rows = commit(old)
        if then == "disabled":
            execute(absent, "SET GLOBAL rpl_semi_sync_replica_enabled = 0", "STOP REPLICA", "START REPLICA")
            cluster.until(lambda: int(absent.status("Uptime")) > 2)
        else:
            del absent.options[option]
            absent.write_configuration()
            absent.restart()

        old.execute("SET sql_log_bin = 0", "ALTER USER orchestray ACCOUNT UNLOCK")

        cluster.node.wait_for_log(f"{absent.key} may have acknowledged its commits", 60)
        assert rows <= rows_of(old) and rows - rows_of(new)
