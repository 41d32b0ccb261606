"""Carries out the steps that need no person. If it ends early, it restarts what it has stopped."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

from api.cli.setup.account import ReplicationAccount
from api.cli.setup.administrator import Administrator
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.planning import Proposal
from api.cli.setup.terminal import say
from api.cli.setup.waits import WaitExpiredError, Waits
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.errors import MySQLError
from services.planning.setup.configuration import keys_of
from services.planning.setup.model import Action, Need, SetupError, SetupStep
from services.planning.setup.statements import STARTS, Sql, Statement, inverses, still_owed
from services.planning.setup.unattended import is_change

_BRIEF_SECONDS = 30.0


class Job:
    def __init__(
        self, proposal: Proposal, admin: Administrator, config: ConfigFile, note: Callable[[str], None]
    ) -> None:
        self._proposal, self._admin, self._config, self._note = proposal, admin, config, note
        self._waits = Waits(admin, proposal.found.servers)
        self._brief_waits = Waits(admin, proposal.found.servers, _BRIEF_SECONDS)
        self._owed: dict[InstanceKey, list[Statement]] = {}

    def run(
        self,
        steps: Iterable[SetupStep],
        installed: Collection[InstanceKey],
        restart: Callable[[InstanceKey], None] | None = None,
    ) -> None:
        """``installed`` has the servers that already have their option files."""
        try:
            for step in steps:
                if step.action is Action.RESTART and restart is not None:
                    self._restart(step.servers[0], restart)
                elif is_change(step, installed):
                    self._change(step)
                else:
                    self._wait(step)
        finally:
            self._restore()
        self._caught_up_replicas()

    def _caught_up_replicas(self, *, running: bool = False) -> list[Instance]:
        """Give the replicas a moment to apply what was done. Raises SetupError if one has stopped."""
        caught_up = []
        for server in self._proposal.found.servers:
            is_due = server.replication_running if running else server.is_replica
            if is_due and not server.sql_delay_seconds:
                with suppress(WaitExpiredError):
                    self._brief_waits.for_replication(server.key)
                    caught_up.append(server)
        return caught_up

    def _restart(self, key: InstanceKey, restart: Callable[[InstanceKey], None]) -> None:
        """The next replica's turn comes only once this one has caught up."""
        self._note(f"{key}: restart the server")
        restart(key)
        server = next(server for server in self._proposal.plan.servers if server.instance.key == key)
        self._admin.run(key, [str(Sql.START(server.replica_word))])
        self._waits.for_replication(key)

    def _change(self, step: SetupStep) -> None:
        if step.action is Action.CONFIGURATION:
            alias, keys = self._proposal.alias, keys_of(step)
            if step.need is Need.REPLICATION_PASSWORD:
                password = self._proposal.replication_password
                self._config.set_replication_account(alias, keys["ReplicationUser"], password)
            else:
                self._config.add_for_cluster(alias, keys)
            self._config.save()
            self._note(f"{self._config.path}: added {', '.join(keys)}")
            return
        (key,) = step.servers
        self._note(f"{key}: {step.text}")
        if step.need is Need.ACCOUNT_PASSWORD:
            self._proposal.account.create()
            for replica in self._caught_up_replicas(running=True):  # a GRANT would stop one that lacks it
                self._proposal.account.verify_on(replica)
            return
        if step.need is Need.REPLICATION_HOSTS:
            master = self._proposal.plan.servers[0]
            ReplicationAccount(self._proposal.found, self._admin).admit(master, [master.instance])
            return
        self._owed[key] = [*inverses(step.statements), *self._owed.get(key, ())]
        self._admin.run(key, step.lines)
        self._owed[key] = still_owed(self._owed[key], step.statements)
        if any(statement.kind in STARTS for statement in step.statements):
            self._brief_waits.for_receiver(key)

    def _wait(self, step: SetupStep) -> None:
        if step.action is Action.AWAIT_REPLICATION:
            self._waits.for_replication(step.servers[0])
        elif step.action is Action.AWAIT_VALUE:
            self._waits.for_value(step.servers[0], step.lines[0], step.expected)
        elif step.need is Need.APPLIED_RELAY_LOG:
            self._brief_waits.for_relay_log(step.servers[0])

    def _restore(self) -> None:
        for key, statements in self._owed.items():
            for statement in statements:
                try:
                    self._admin.run(key, [str(statement)])
                except (MySQLError, SetupError) as error:
                    say(f"warning: run `{statement}` on {key}, because setup could not: {error}")
