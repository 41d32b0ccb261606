"""A replication group or Galera cluster with an asynchronous replica, and its events."""

import time

from tests.support.backends.replicated_groups import WatchedGroup
from tests.support.changes.dba_actions import is_writable, rows_of
from tests.support.changes.healing import Writers
from tests.support.nodes.node import orchestray
from tests.trials.topologies.walk import has_two_writers


class GroupSite(WatchedGroup):
    commands = ()

    def __init__(self, walk, server_binary, cleanup, note):
        super().__init__(walk.topology, server_binary, cleanup)
        self._note, self.servers = note, [*self.group.servers, self.replica]
        self.replica.options["read-only"] = "ON"
        master = self.master()
        master.execute("CREATE DATABASE app", "CREATE TABLE app.written (id BIGINT PRIMARY KEY, port INT)")
        self.writers = Writers(self.group.servers, master.account, None, pause=0.2, timeout=8)
        cleanup.callback(self.writers.stop)

    @property
    def takes_writes(self):
        return not self.writers.is_stopped

    def _await_replication(self):
        self.write_and_await(f"marker_{time.time_ns()}")
        assert not is_writable(self.replica), "the asynchronous replica is writable"

    def heal(self):
        self.group.wait_all_members()
        self.until(lambda: len(self.node.api("clusters")) == 1 and not self.node.api("problems"))
        self._await_replication()
        assert len(self.node.api("cluster/shop")) == len(self.servers)

    def _await_group_without(self, server):
        others = [other for other in self.group.servers if other is not server]
        self.until(lambda: all(self.group.members_seen_by(other) == len(others) for other in others))
        # An isolated Galera node calls itself a member for a moment longer than the others do.
        self.until(lambda: self.master_port() in [other.port for other in others])
        self._await_replication()

    def _kill(self, server):
        self.group.wait_all_members()
        server.kill()
        self._await_group_without(server)
        self.group.rejoin(server)

    def kill_master(self):
        self._kill(self.master())

    def kill_source(self):
        self._kill(self.source())

    def remove_source(self):
        self.group.wait_all_members()
        with self.outside_group(source := self.source()):
            self._await_group_without(source)

    def restart_node(self):
        self.node.stop()
        self._note(f"the node has stopped:\n{self.node.log_text}")
        self.node.start()

    def restart_replica(self):
        self.replica.restart()

    def _secondary(self):
        self.heal()
        return next(server for server in self.group.servers if not self.group.is_primary(server))

    def take_over(self):
        new = self._secondary()
        done = orchestray(
            "-c", "graceful-master-takeover", "-a", "shop", "-d", str(new.key), "-U", self.node.url
        )
        assert done.returncode == 0, done.stderr
        assert self.master() is new

    def take_over_beside_a_lagging_member(self):
        behind = self._secondary()
        with self.falling_behind(behind):
            self.until(lambda: self.lag_of(behind) > 1)
            done = orchestray("-c", "graceful-master-takeover-auto", "-a", "shop", "-U", self.node.url)
            assert done.returncode == 0, done.stderr
            assert self.master() is not behind
            self.writers.wait_for_write(5)

    def block_master(self):
        self.heal()
        with self.falling_behind(blocked := self.master()):
            self.until(lambda: self.master_port() not in (None, blocked.port))

    def switch_primary_by_hand(self):
        new = self._secondary()
        new.execute(f"SELECT group_replication_set_as_primary('{new.variable('server_uuid')}')")
        assert self.master() is new

    def check(self):
        self.writers.wait_for_write()
        self.writers.stop()
        acknowledged = self.writers.acknowledged
        self.until(lambda: len({frozenset(rows_of(server)) for server in self.servers}) == 1)
        assert {row for row, _, _ in acknowledged} <= rows_of(self.replica), "acknowledged writes were lost"
        assert self.kind != "single-primary" or not has_two_writers(acknowledged)
