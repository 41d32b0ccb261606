"""The successor dies after it was made writable, and before a lagging replica is pointed to it."""

from pathlib import Path

import pytest

from tests.integration.healing.test_restored_members import UNMANAGED
from tests.support.changes.by_hand import commit, is_writable, rows_of
from tests.support.changes.healing import healing
from tests.support.changes.recovery_world import World
from tests.support.mysql.servers import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(200)]


@pytest.mark.parametrize("flavour", ["mysqld", "mariadbd"])
def test_the_lagging_replica_replaces_it(request, flavour, tmp_path: Path):
    with healing(request.getfixturevalue(flavour)) as cluster:
        old, successor, lagging = cluster.servers
        cluster.synchronise()
        # This hook runs just before the successor is made writable, and so delays only the re-pointing.
        once = tmp_path / "once"
        pause = f"if mkdir {once}; then kill -STOP {lagging.pid}; fi"
        cluster.watch(**UNMANAGED, FenceProcesses=[pause]).await_record(*cluster.servers)
        with World.block_applier(lagging, "LOCK TABLES app.written READ"):
            rows = commit(old)
            cluster.until(lambda: rows_of(successor) == rows)
            old.kill()
            wait_until(lambda: is_writable(successor), 30, cluster.story)
            successor.kill()
            lagging.resume()
            cluster.node.wait_said(f"still waiting .*replicate from|promoted {successor.key}", 30)

        assert cluster.master() is lagging
        assert rows_of(lagging) == rows
