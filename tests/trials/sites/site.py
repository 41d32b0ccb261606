"""The servers of a site: they boot writable, and have only what the manual's first page asks for."""

from __future__ import annotations

import os
import shlex
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from services.sandbox.accounts import Accounts
from services.sandbox.binaries import Mysqld
from services.sandbox.errors import SandboxError
from tests.chaos.network import Network
from tests.support.changes.healing import EXAMPLE
from tests.trials.cluster import Cluster
from tests.trials.scenario import MASTER, NODE
from tests.trials.sites.scenario import SiteScenario

NODE_SETTINGS = {
    "InstancePollSeconds": None,
    "RecoveryPeriodBlockSeconds": None,
    "RecoverIntermediateMasterClusterFilters": None,
    "ReplicationCredentialsQuery": None,
    "ProbeActorsMax": 1,
}
"""None restores a default that the other trials change."""

_STOPPED, _ENVIRONMENT = "stopped", "environment"
_SITE_FILE = """
folder() {{ dirname "$(grep -lx "bind-address = .$1." {site}/*/my.cnf)"; }}
donor=$(folder $ORC_DONOR_HOST) target=$(folder $ORC_REBUILD_HOST)
datadir=$target/data owner={owner}
backup="mariadb-backup --defaults-file=$donor/my.cnf --user=root --socket=$donor/mysql.sock --protocol=socket"
donor_client="mariadb --no-defaults --user=root --socket=$donor/mysql.sock"
target_client="mariadb --no-defaults --user=root --socket=$target/mysql.sock"
remote() {{ SERVER=$(folder $1) PATH={site}:$PATH sh -c "$2"; }}
"""
_SYSTEMCTL = f"""#!/bin/sh
client="mariadb --no-defaults --user=root --socket=$SERVER/mysql.sock"
case $1 in
    show-environment) cat $SERVER/{_ENVIRONMENT} 2>/dev/null ;;
    set-environment) echo "$2" >$SERVER/{_ENVIRONMENT} ;;
    stop) touch $SERVER/{_STOPPED}; $client -e SHUTDOWN
        timeout 30 sh -c "while [ -e $SERVER/mysqld.pid ]; do sleep 0.05; done" ;;
    start) rm $SERVER/{_STOPPED}
        timeout 30 sh -c "until $client -e 'DO 1' 2>/dev/null; do sleep 0.05; done" ;;
esac
"""
"""It stands in for systemd, so that the shipped script stops and starts the server in its default way."""


class OrdinarySite(Cluster):
    def __init__(
        self, site: SiteScenario, mysqld: Mysqld, accounts: Accounts, network: Network, folder: Path
    ) -> None:
        super().__init__(site.cluster, mysqld, accounts, network, folder)
        self.site, self.node_name = site, f"{NODE}-{folder.name}"
        self._stopping = threading.Event()

    def set_up(self, cleanup: ExitStack) -> None:
        self.start(cleanup)
        self[MASTER].execute("CREATE TABLE app.prices (id BIGINT PRIMARY KEY)")
        services = [threading.Thread(target=self._supervise, args=(name,)) for name in self.servers]
        for service in services:
            service.start()
            cleanup.callback(service.join)
        cleanup.callback(self._stopping.set)

    def _host_name(self, name: str) -> str:
        return self.node_name if name == NODE else super()._host_name(name)

    def _options(self, name: str) -> dict[str, str | None]:
        options = super()._options(name)
        if self.site.durability == "async":
            options = {key: value for key, value in options.items() if "semi" not in f"{key}{value}"}
        return options | ({"replicate-ignore-db": "mysql"} if self.site.ignores_system_schema else {})

    def _first_start(self, name: str) -> None:
        self[name].start()
        self._create_accounts(name, self.flavour.grants)
        if name != MASTER:
            self.set_read_only(name, read_only=True)

    def set_master(self, master: str) -> None:
        """Leave the option files alone."""

    def wait_connected(self, name: str) -> None:
        """`catch_up` follows."""

    # The hosts

    def crash(self, name: str) -> None:
        (self[name].folder / _STOPPED).touch()
        self[name].kill()

    def boot(self, name: str) -> None:
        (self[name].folder / _STOPPED).unlink(missing_ok=True)

    def _supervise(self, name: str) -> None:
        server = self[name]
        while not self._stopping.wait(0.1):
            if server.is_running or (server.folder / _STOPPED).exists():
                continue
            environment, options = server.folder / _ENVIRONMENT, dict(server.options)
            if environment.exists() and "--read-only" in environment.read_text():
                server.options["read-only"] = "ON"
            with suppress(SandboxError):  # the trial then ends unhealthy
                server.start()
            server.options = options

    def install_rebuild_script(self) -> str:
        """Return the value for ``RebuildProcesses``."""
        site, systemctl = self.folder / "site.sh", self.folder / "systemctl"
        site.write_text(_SITE_FILE.format(site=shlex.quote(str(self.folder)), owner=os.getuid()))
        systemctl.write_text(_SYSTEMCTL)
        systemctl.chmod(0o755)
        return f"{EXAMPLE} {site}"

    # Observations

    def channel(self, name: str) -> dict[str, object]:
        rows = self[name].query(self.dialect("SHOW REPLICA STATUS"))
        modern = {"Master": "Source", "Slave": "Replica"}
        return {
            "_".join(modern.get(word, word) for word in key.split("_")): value
            for row in rows
            for key, value in row.items()
        }

    def source_of(self, name: str) -> str:
        """Return the server from which both threads replicate, or ""."""
        channel = self.channel(name)
        is_running = channel.get("Replica_IO_Running") == channel.get("Replica_SQL_Running") == "Yes"
        return self.name_of(channel["Source_Host"]) if is_running else ""
