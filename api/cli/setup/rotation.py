"""Replaces the passwords of the node's account and of replication, so that no login fails meanwhile.

The old and the new password both work until everyone has the new one. The file of secrets shows how far a
rotation has come, so any later run continues it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cached_property
from urllib.parse import quote

from api.cli.client.following import send_to_leader
from api.cli.client.options import ClientError
from api.cli.setup.account import ReplicationAccount, native_hash
from api.cli.setup.administrator import Administrator
from api.cli.setup.config_file import ConfigFile, random_password
from api.cli.setup.node_hosts import NodeHosts
from api.cli.setup.planning import Proposal
from api.cli.setup.waits import Waits
from services.config import Secret, Settings, settings_for
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.clients.processes import PROCESS_LIST, parse_processes
from services.mysql.connection import Connection
from services.mysql.errors import MySQLError, StatementError
from services.mysql.literals import quoted_text
from services.planning.setup.model import SetupError
from services.policies.logins import login

_OWN, _OWN_OLD = "ORCHESTRAY_PASSWORD", "ORCHESTRAY_OLD_PASSWORD"
_NEXT, _OLD = "_NEXT", "_OLD"
_SECONDS = 10.0
_HASHES_REFUSED = 1290


class Rotation:
    """Its methods raise SetupError, MySQLError or ClientError."""

    def __init__(
        self, proposal: Proposal, admin: Administrator, config: ConfigFile, note: Callable[[str], None]
    ) -> None:
        self._proposal, self._admin, self._config, self._note = proposal, admin, config, note
        self._found = proposal.found
        self._replicas = [server for server in proposal.found.servers if server is not proposal.found.master]
        self._variable = config.replication_variable(proposal.alias)

    @cached_property
    def _account(self) -> ReplicationAccount:
        if not self._replicas:
            raise SetupError(f"{self._found.master.key} has no replica: add one before you rotate passwords")
        return ReplicationAccount(self._found, self._admin)

    @property
    def is_under_way(self) -> bool:
        return any(map(self._config.secret, (_OWN_OLD, self._variable + _NEXT, self._variable + _OLD)))

    def refuse_unsafe(self) -> None:
        loaded = self._config.loaded()
        if (
            loaded.settings.MySQLTopologyCredentialsConfigFile
            or loaded.settings.MySQLTopologyCredentialsByHost
        ):
            raise SetupError("the node's passwords are in other keys or files: see docs/deploy/security.md")
        if "RaftSecret" in loaded.raft_defaults:
            raise SetupError("raft's secret is derived from the password: first set RaftSecret on all nodes")
        user = self._account.user
        if {replica.replication_user for replica in self._replicas} != {user}:
            raise SetupError("the replicas use different accounts: change their passwords yourself")
        for server in self._found.servers:
            processes = parse_processes(self._admin.read(server.key, PROCESS_LIST))
            readers = {one.origin for one in processes if one.is_dump_thread and one.user == user}
            if len(readers) > sum(replica.master_key == server.key for replica in self._replicas):
                raise SetupError(
                    f"another reader of {server.key} logs in as {user}: give it an account of its own"
                )
        self._old_replication_password()

    def begin(self) -> None:
        config = self._config
        if not config.secret(_OWN_OLD):
            config.set_secret(_OWN_OLD, config.loaded().settings.MySQLTopologyPassword.reveal())
            config.set_secret(_OWN, random_password())
            config.replace("MySQLTopologyPassword", f"${{{_OWN}}}")
            config.replace("MySQLTopologySecondPassword", f"${{{_OWN_OLD}}}")
        if not config.secret(self._variable + _NEXT) and not config.secret(self._variable + _OLD):
            config.set_secret(self._variable + _NEXT, random_password())
        config.save()

    def advance(self, nodes: NodeHosts) -> bool:
        """Take the next steps, once all nodes have the saved secrets. Return whether those have changed."""
        config, master = self._config, self._found.master
        if config.secret(_OWN_OLD) and not self._accepts_new(master.key):
            self._proposal.account.change_password()
            self._await_replicas()
            self._note(f"{master.key}: changed the password of {self._proposal.account.name}")
        if new := config.secret(self._variable + _NEXT):
            old = self._old_replication_password()
            self._admit_both(old, new)
            self._await_replicas()
            config.set_replication_account(self._proposal.alias, self._account.user, new)
            config.set_secret(self._variable + _OLD, old)
            config.set_secret(self._variable + _NEXT, None)
        elif config.secret(self._variable + _OLD):
            for replica in self._replicas:
                self._change_channel(nodes, replica)
            self._admit_only_new(config.secret(self._variable))
            self._await_replicas()
            self._note(f"{master.key}: changed the password of {self._account.user}")
            config.set_secret(self._variable + _OLD, None)
        if config.secret(_OWN_OLD) and not self.outdated(nodes.known_servers()):
            config.remove("MySQLTopologySecondPassword")
            config.set_secret(_OWN_OLD, None)
        is_changed = config.is_changed
        config.save()
        return is_changed

    def outdated(self, servers: Iterable[InstanceKey]) -> list[InstanceKey]:
        """Return the servers for which the nodes must keep the old password."""
        return [key for key in servers if not self._accepts_new(key)] if self._config.secret(_OWN_OLD) else []

    def _accepts_new(self, key: InstanceKey) -> bool:
        async def log_in(settings: Settings) -> None:
            await (await Connection.open(key, login(settings), timeout=_SECONDS)).close()

        try:
            asyncio.run(log_in(replace(self._config.loaded().settings, MySQLTopologySecondPassword=Secret())))
        except MySQLError:
            return False
        return True

    def _await_replicas(self) -> None:
        waits = Waits(self._admin, self._found.servers)
        for replica in (replica for replica in self._replicas if not replica.sql_delay_seconds):
            waits.for_replication(replica.key)

    def _old_replication_password(self) -> str:
        settings = settings_for(
            self._config.loaded().settings, self._found.cluster.name, self._proposal.alias
        )
        old = settings.ReplicationPassword.reveal() or self._account.stored_password()
        if not old or (self._found.master.is_mariadb and self._account.is_wrong(old)):
            raise SetupError(
                f"the password of {self._account.user} is unknown: pass --replication-password-file"
            )
        return old

    def _names(self, condition: str = "TRUE") -> list[str]:
        user = quoted_text(self._account.user)
        query = f"SELECT Host AS host FROM mysql.user WHERE User = {user} AND {condition}"  # noqa: S608
        return [
            f"{user}@{quoted_text(row['host'])}" for row in self._admin.read(self._found.master.key, query)
        ]

    def _admit_both(self, old: str, new: str) -> None:
        """MySQL before 8.0.14 has one password, so a replica that reconnects meanwhile fails there."""
        master = self._proposal.plan.servers[0]
        if master.instance.is_mariadb:
            self._set_native(old, new)
        elif not master.is_mysql_since(8, 0, 14):
            self._alter(f"IDENTIFIED BY {quoted_text(new)}")
        else:
            # After an interrupted run, the new one is current, and a repetition would lose the old one.
            if self._names("User_attributes LIKE '%additional_password%'"):
                self._alter(f"IDENTIFIED BY {quoted_text(old)}")
            self._alter(f"IDENTIFIED BY {quoted_text(new)} RETAIN CURRENT PASSWORD")

    def _admit_only_new(self, new: str) -> None:
        master = self._proposal.plan.servers[0]
        if master.instance.is_mariadb:
            self._set_native(new)
        elif master.is_mysql_since(8, 0, 14):
            self._alter("DISCARD OLD PASSWORD")

    def _set_native(self, *passwords: str) -> None:
        """MariaDB logs the statement as it is, so hashes are preferred."""

        def via(texts: Iterable[str]) -> str:
            return "IDENTIFIED VIA " + " OR ".join(f"mysql_native_password USING {text}" for text in texts)

        try:
            self._alter(via(f"'{native_hash(password)}'" for password in passwords))
        except StatementError as error:
            if error.errno != _HASHES_REFUSED:
                raise
            self._alter(via(f"PASSWORD({quoted_text(password)})" for password in passwords))

    def _alter(self, clause: str) -> None:
        statements = [f"ALTER USER {name} {clause}" for name in self._names()]
        self._admin.run(self._found.master.key, statements, has_secret=True)

    def _change_channel(self, nodes: NodeHosts, replica: Instance) -> None:
        """It is forced, because a MySQL pair's commits pause for a second while its replica reconnects."""
        key = replica.key
        reply = send_to_leader(
            nodes.api,
            f"change-master-credentials/{quote(key.hostname)}/{key.port}?force=true",
            is_idempotent=True,
        )
        if reply.get("Code") != "OK":
            raise ClientError(f"{key} keeps the old replication password: {reply.get('Message')}")
        Waits(self._admin, self._found.servers).for_receiver(key)
        self._note(f"{key}: replicates with the new password")
