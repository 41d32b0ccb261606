"""The stores that the nodes of a run can share."""

from tests.chaos.hosted import HostedBackend
from tests.support.backends.leader_handover import mysql_settings, running_shared_store, settings_of
from tests.support.backends.synchronous import running_setup

ON_LOOPBACK = {"pair": "mariadb-pair", "galera": "galera-multi-writer", "group": "group-single-primary"}
"""These backends listen on loopback only, so their runs have no network faults."""


class OneServer:
    def __init__(self, mysqld, folder, network, cleanup):
        self._server = HostedBackend(mysqld, folder, network.host("backend"), own_port=network.can_cut)
        cleanup.callback(self._server.destroy)
        self._server.set_up()

    def settings(self, _number):
        server = self._server
        return mysql_settings(server.port, server.user, server.password, server.host)

    def server_of(self, _number):
        """Return the server that the node with this number writes to."""
        return self._server

    def restart(self, server):
        server.start()

    def problem(self):
        return ""


class ActivePair:
    def __init__(self, cleanup):
        self._shared = cleanup.enter_context(running_shared_store(ON_LOOPBACK["pair"]))

    def settings(self, _number):
        return self._shared.settings

    def server_of(self, _number):
        return max(self._shared.pair.servers, key=self._connection_count)

    def _connection_count(self, server):
        users = server.query("SELECT user FROM information_schema.processlist")
        return sum(row["user"] == self._shared.pair.account for row in users)

    def restart(self, server):
        server.start()

    def problem(self):
        pair = self._shared.pair
        return "" if pair.replicates() else f"the pair does not replicate: {pair.replication_errors()}"


class Synchronous:
    def __init__(self, name, cleanup):
        self._setup = cleanup.enter_context(running_setup(ON_LOOPBACK[name]))

    def settings(self, number):
        return settings_of(self._setup, number)

    def server_of(self, number):
        return self._setup.cluster.servers[self._setup.writer_of(number)]

    def restart(self, server):
        self._setup.restore_servers()

    def problem(self):
        """Rejoin any backend server that its group expelled while the server was paused.

        Always return an empty string, which tells the caller that the backend is healthy.
        """
        self._setup.restore_servers()
        return ""


def start_backend(setup, mysqld, folder, network, cleanup):
    if setup == "shared":
        return OneServer(mysqld, folder, network, cleanup)
    return ActivePair(cleanup) if setup == "pair" else Synchronous(setup, cleanup)
