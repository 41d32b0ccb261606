"""Prepares an empty server for ``--add-server``, and has the node copy the cluster's data to it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from api.cli.check_report import survey_all
from api.cli.client.main import run as run_client
from api.cli.setup.account import ReplicationAccount
from api.cli.setup.administrator import Administrator
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.planning import Proposal
from services.inspection.setup_survey import read_setup
from services.model.keys import InstanceKey
from services.mysql.catalog import IN_USER_SCHEMA
from services.mysql.literals import quoted_text
from services.mysql.privileges import PASSWORD_PLACEHOLDER, new_server_statements
from services.planning.setup.model import ServerSetup, SetupError
from services.planning.setup.new_servers import options_for_new_server
from services.policies.logins import login

_A_TABLE = f"SELECT TABLE_SCHEMA AS db FROM information_schema.TABLES WHERE {IN_USER_SCHEMA} LIMIT 1"  # noqa: S608


class NewServer:
    """Its methods raise SetupError or MySQLError."""

    def __init__(
        self, typed: InstanceKey, proposal: Proposal, admin: Administrator, config: ConfigFile
    ) -> None:
        self._typed, self._proposal, self._config = typed, proposal, config
        self._verified, self.admin = admin, admin.without_verification()
        self.server = self.read()
        master = proposal.found.master
        if self.server.instance.is_mariadb != master.is_mariadb:
            raise SetupError(
                f"{typed} runs {self.server.instance.version}: install {master.version}, as on the master"
            )
        if (
            self.server.instance.is_replica
            or self.server.instance.replicas
            or self.admin.read(typed, _A_TABLE)
        ):
            raise SetupError(
                f"{typed} is not empty, and --add-server would overwrite it: for that, see "
                f"`orchestray -c rebuild -i {typed} -a {proposal.alias} --dry-run`. If it is a replica, "
                "name it like the first server"
            )
        ids = [server.server_id for server in proposal.found.servers]
        self.options = options_for_new_server(self.server, proposal.plan.servers[0], ids)

    @property
    def key(self) -> InstanceKey:
        return self.server.instance.key

    def read(self) -> ServerSetup:
        """The server keeps the name that was typed."""
        self.admin.read(self._typed, "SELECT 1")  # its error says more than a poll's
        settings = replace(
            self.admin.acting_in(self._config.loaded().settings), MySQLHostnameResolveMethod="none"
        )
        found = survey_all(settings, [self._typed]).instances.get(self._typed)
        server = None if found is None else asyncio.run(read_setup(found, settings))
        if server is None:
            raise SetupError(f"{self._typed} cannot be read: see its error log")
        return server

    def needs_restart(self) -> bool:
        variables = self.server.variables
        return any(
            variables.get(name) != ("ON" if name == "log_bin" else value)
            for name, value in self.options.items()
        )

    def copy(self, note: Callable[[str], None]) -> None:
        account = login(self._config.loaded().settings).account_for(self.key)
        statements = (
            statement.replace(f"'{PASSWORD_PLACEHOLDER}'", quoted_text(account.password))
            for statement in new_server_statements(self.server.instance.version, account.user)
        )
        self.admin.run(self.key, statements, has_secret=True)
        if any(server.is_replica for server in self._proposal.found.servers):
            replication, master = (
                ReplicationAccount(self._proposal.found, self._verified),
                self._proposal.plan.servers[0],
            )
            for address in replication.admit(master, [self.server.instance]):
                note(f"{master.instance.key}: let {replication.user} log in from {address}")
        words = ["-c", "rebuild", "-i", str(self.key), "-a", self._proposal.alias, "--confirm", "--wait"]
        if run_client(words, node=self._config.loaded().settings):
            raise SetupError(f"the data was not copied to {self.key}")
        note(f"{self.key}: replicates, with a copy of the data")
