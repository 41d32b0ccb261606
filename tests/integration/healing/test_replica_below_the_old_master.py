"""A replica that was down during the failover reconnects to the old master and acknowledges its commits."""

import pytest

from tests.support.changes.by_hand import commit, execute, rows_of
from tests.support.changes.healing import healing

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@pytest.mark.parametrize("then", ["disabled", "restarted"])
def test_the_old_master_is_not_wiped_although_the_replica_no_longer_acknowledges(program, then):
    """A locked account hides the old master from the node, as a partition would."""
    with healing(program, 3) as cluster:
        old, *others, absent = cluster.servers
        option = absent.flavour.to_dialect("rpl_semi_sync_replica_enabled").replace("_", "-")
        cluster.watch(InstancePollSeconds=1, UnresponsiveMasterSeconds=3).settled()
        absent.kill()
        cluster.until(lambda: commit(old) and "no longer blocks failover" in cluster.node.said, 60)
        old.execute("SET sql_log_bin = 0", "ALTER USER orchestray ACCOUNT LOCK")
        old.pause()
        new = cluster.master(others)
        cluster.node.wait_said("promoted .* in place of", 30)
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

        cluster.node.wait_said(f"{absent.key} may have acknowledged its commits", 60)
        assert rows <= rows_of(old) and rows - rows_of(new)
