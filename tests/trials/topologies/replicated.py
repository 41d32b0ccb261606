"""A self-healing cluster of named hosts, optionally with an external source, and its events."""

import time
from contextlib import ExitStack, contextmanager, suppress

import pymysql

from services.sandbox.supervisor import STOPPED_FILE
from tests.support.changes.dba_actions import execute, is_writable, run_command
from tests.support.changes.external_source import with_external_source
from tests.support.changes.healing import self_healing_cluster
from tests.trials.console import named_commands
from tests.trials.topologies.walk import has_two_writers

_ADVICE_SECONDS = 15
_HEAL_SECONDS = 180
_FAILOVER_SECONDS = 40
_OUTAGE_SECONDS = 5
_DELAY_SECONDS = 2


class ReplicatedSite:
    def __init__(self, walk, server_binary, names, cleanup, note):
        self._names, self._note = names, note
        self._is_standby, self._source, self._feeding = walk.topology == "standby", None, ExitStack()
        self.commands = []
        if walk.topology == "named hosts":
            cluster, settings = (
                cleanup.enter_context(self_healing_cluster(server_binary)),
                {"InstancePollSeconds": 1},
            )
        else:
            cluster, self._source = cleanup.enter_context(
                with_external_source(server_binary, channel=walk.channel)
            )
            settings = self._source.settings
        self._cluster, self.servers = cluster, cluster.servers
        self._use_names(walk.name)
        self._options = walk.options
        self._set_channel_options()
        cleanup.callback(self._feeding.close)
        self._feed()
        self.node = cluster.start_node(
            **settings, MySQLHostnameResolveMethod="none", ProbeActorsMax=1, RecoveryRetryMaxSeconds=4
        ).node
        cluster.supervise()
        cluster.write_everywhere()
        self.writers = cluster.writers

    @property
    def takes_writes(self):
        return not (self._is_standby or self.writers.is_stopped)

    def _use_names(self, prefix):
        master, *replicas = self.servers
        self._cluster.synchronise()
        for server in self.servers:
            server.host = f"db{prefix}-{server.port}.test"
            self._names.add(server.host)
            server.restart()
        for replica in replicas:
            execute(replica, "STOP REPLICA")
            self._cluster.topology._replicate(replica, master)
        master.execute(f"SET GLOBAL read_only = {int(self._is_standby)}")

    def _set_channel_options(self):
        master, source = self.servers[0], self._source
        if "server-wide filter" in self._options:
            source.filter_server_wide(master)
        if "delay" in self._options:
            source.delay(master, _DELAY_SECONDS)
        if "semi-sync source" in self._options:
            source.enable_semi_sync()

    def _feed(self):
        if self._source is not None:
            self._feeding.enter_context(self._source.busy(pause=0.2))

    def _acts_as_master(self, server):
        if not self._is_standby:
            return is_writable(server)
        return self._is_fed(server)

    def _is_fed(self, server):
        status = self._source.status_on(server) or {}
        return status.get("Replica_IO_Running") == status.get("Replica_SQL_Running") == "Yes"

    def _is_healed(self):
        cluster = self._cluster
        masters = list(filter(self._acts_as_master, self.servers))
        if len(masters) != 1 or any(operation["State"] == "running" for operation in cluster.operations()):
            return False
        replicas = set(self.servers) - set(masters)
        if self._source and (not self._is_fed(masters[0]) or any(map(self._source.status_on, replicas))):
            return False
        rehearsal = cluster.rehearsal(masters[0])
        is_protected = rehearsal.get("Durability", {}).get("Protection") == "protected"
        return (
            all(cluster.source_of(replica) == masters[0].port for replica in replicas)
            and not self.node.api("problems")
            and (self._is_standby or (is_protected and cluster.semi_sync_replicas() == replicas))
        )

    def _wait_with_advice(self, condition):
        """Wait for the condition, and run the commands that findings name if the node makes no progress."""
        due = time.monotonic() + _ADVICE_SECONDS

        def is_met():
            nonlocal due
            if any(operation["State"] == "running" for operation in self._cluster.operations()):
                due = time.monotonic() + _ADVICE_SECONDS
            if time.monotonic() > due:
                self._follow_advice()
                due = time.monotonic() + _ADVICE_SECONDS
            time.sleep(0.4)
            return condition()

        return self._cluster.until(is_met, _HEAL_SECONDS)

    def _follow_advice(self):
        for entry in self.node.api("replication-analysis") or []:
            for reason in entry["Reasons"] or []:
                self._note(f"finding: {reason}")
                for command in named_commands(reason):
                    self.commands.append(command)
                    if self._run_client(*command.split()[2:]):
                        return

    def _run_client(self, *words):
        done = self._cluster.client(*words)
        self._note(f"$ {' '.join(map(str, words))}: {done.stderr or 'ok'}")
        return done.returncode == 0

    def _master(self):
        def followed_master():
            running = self._cluster.running
            sources = set(map(self._cluster.source_of, running))
            return next(
                (server for server in running if server.port in sources and self._acts_as_master(server)),
                None,
            )

        return self._wait_with_advice(followed_master)

    def heal(self):
        self._wait_with_advice(self._is_healed)
        if self._source is not None and "semi-sync source" in self._options:
            assert not self._source.acknowledging_replicas, "the cluster acknowledges the source's commits"
        if self._is_standby:
            assert not self._cluster.writers.acknowledged, "the standby cluster acknowledged writes"
        else:
            self._cluster.wait_for_write()

    def _await_successor(self, old):
        others = [server for server in self.servers if server is not old]
        self._cluster.until(lambda: any(map(self._acts_as_master, others)), _FAILOVER_SECONDS)

    @contextmanager
    def _unsupervised(self, server):
        (server.folder / STOPPED_FILE).touch()
        yield
        (server.folder / STOPPED_FILE).unlink()

    def kill_master(self):
        self._master().kill()

    def hang_master(self):
        master = self._master()
        master.pause()
        time.sleep(_OUTAGE_SECONDS)
        master.resume()

    def _replica_of(self, master):
        cluster = self._cluster
        return cluster.until(
            lambda: [server for server in cluster.running if cluster.source_of(server) == master.port]
        )[0]

    def kill_replica(self):
        self._replica_of(self._master()).kill()

    def take_over(self):
        master = self._master()
        self._run_client(
            "graceful-master-takeover-auto", "-i", master.key, "-d", self._replica_of(master).key
        )

    def restart_node(self):
        self.heal()  # stopping the node would also end a rebuild hook, which other walks cover
        with self._node_down():
            pass

    @contextmanager
    def _node_down(self):
        with self._cluster.node_down():
            self._note(f"the node has stopped:\n{self.node.log_text}")
            yield

    def restart_master_unseen(self):
        self.heal()
        master = self._master()
        with self._node_down():
            master.kill()
            self._cluster.until(lambda: master.query("SELECT 1"), _HEAL_SECONDS)

    def delete_master_and_name(self):
        self.heal()
        master = self._master()
        with self._unsupervised(master), self._names.without(master.host):
            master.kill()
            self._await_successor(master)

    def interrupt_dns(self):
        self.heal()
        master = self._master()
        with self._names.without(*(server.host for server in self.servers)):
            for server in self.servers:  # open connections would hide the outage
                for row in server.query("SHOW PROCESSLIST"):
                    if row["User"] == "orchestray":
                        with suppress(pymysql.Error):  # it may have ended meanwhile
                            server.execute(f"KILL {row['Id']}")
            time.sleep(_OUTAGE_SECONDS)
        assert self._master() is master, "a DNS outage caused a failover"

    def restart_source(self):
        if self._source is not None:
            self._feeding.close()
            self._source.server.restart()
            if "semi-sync source" in self._options:
                self._source.enable_semi_sync()
            self._feed()

    def promote_standby(self):
        self.heal()
        master = self._master()
        assert not self._run_client("promote-standby", "-i", master.key), "promoted beside a writable source"
        self._check_source()
        self._source.server.execute("SET GLOBAL read_only = 1")
        run_command(self._cluster, "promote-standby", "-i", master.key)
        self._source, self._is_standby = None, False

    def _check_source(self):
        self._feeding.close()
        self._source.await_equal_checksums()
        assert is_writable(self._source.server), "the external source was changed"

    def check(self):
        if self._source is not None:
            self._check_source()
        self._cluster.assert_no_data_loss()
        assert not has_two_writers(self._cluster.writers.acknowledged), "two servers acknowledged writes"
