"""Orders the work on the hosts. Each call of `Rollout.advance` goes as far as one survey allows.

The nodes come before the master's file, with which it starts read-only, and before the proxies, whose reload
needs a leader. A new CA is trusted everywhere before it signs, and TLS is required once all servers pass.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from urllib.parse import quote

from api.cli.setup.administrator import Administrator
from api.cli.setup.api_tls import certificate_hosts, required_hosts, uses_own_certificate
from api.cli.setup.authority import Authority
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.database_hosts import DatabaseHosts
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.hardening import Hardening
from api.cli.setup.job import Job
from api.cli.setup.new_server import NewServer
from api.cli.setup.node_hosts import NodeHosts
from api.cli.setup.node_keys import add_names, keep_typed_names
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.options import Options
from api.cli.setup.planning import Proposal
from api.cli.setup.proxy_hosts import ProxyHosts
from api.cli.setup.rebuild_access import rebuild_obstacles
from api.cli.setup.restarts import restart_directly, restart_in_turn
from api.cli.setup.rotation import Rotation
from api.cli.setup.scripts import Scripts
from api.cli.setup.site_keys import neighbours_of, writer_ports
from api.cli.setup.terminal import confirm, has_terminal, say
from api.cli.setup.waits import wait_until
from services.config import Settings
from services.model.keys import InstanceKey
from services.model.plurals import name_list
from services.planning.setup import costs
from services.planning.setup.model import Action, Need, ServerSetup, SetupStep
from services.planning.setup.refusals import WAIT_SECONDS

_SETTLE_SECONDS = 60.0


class Progress(Enum):
    DONE = auto()
    AGAIN = auto()  # something has changed, so the next steps need a new survey
    STOPPED = auto()  # for a person


class Rollout:
    """Its methods raise SetupError, MySQLError or ClientError."""

    def __init__(
        self,
        config: ConfigFile,
        options: Options,
        admin: Administrator,
        folder: OptionFolder,
        *,
        accept: Callable[[], None],
        note: Callable[[str], None],
    ) -> None:
        self._config, self._options, self._admin, self._folder = config, options, admin, folder
        self._accept, self._note = accept, note
        self.scripts = Scripts(config.path.with_name("scripts"), options, accept, note)
        self.nodes = NodeHosts(config, self.scripts, accept, note)
        self.databases = DatabaseHosts(config, options, admin, folder, scripts=self.scripts, nodes=self.nodes)
        self._proxies, self._authority = (
            ProxyHosts(config, self.scripts, self.nodes),
            Authority(config.path.parent),
        )
        self.hardening = Hardening(config, options, self.databases)
        self.installed: set[InstanceKey] = set()
        """The servers whose hosts are known to have their option files."""
        self.restarts: list[ServerSetup] = []
        """The servers that a person still has to restart, or to let setup restart."""
        self.left: list[SetupStep] = []
        self.needs_ca = options.new_ca or self._authority.is_due
        self.needs_passwords = options.rotate_passwords

    @property
    def _settings(self) -> Settings:
        return self._config.loaded().settings

    def refuse_early(self, proposal: Proposal) -> None:
        """Find what would stop the run halfway. Nothing is changed."""
        if self.needs_passwords:
            self.rotation(proposal).refuse_unsafe()
        new = (server.server for server in self.new_servers(proposal))
        if self._options.via:
            hosts = [self.databases.host_of(server.instance) for server in (*proposal.plan.servers, *new)]
            is_root = '[ "$(id -u)" = 0 ] || fail "--via must lead to root, as in: ssh {host} sudo"'
            self.scripts.test_access((*hosts, *self._settings.HAProxyHosts), is_root)
            for host in self.nodes.hosts:
                self.scripts.test_access(
                    [host], "\n".join((is_root, *map(shlex.join, self.nodes.checks(host))))
                )

    def is_known(self, found: FoundCluster) -> bool:
        """Return whether this host's node monitors the cluster."""
        return "ClusterName" in (
            self.nodes.read(f"cluster-info/{quote(str(found.master.key), safe='')}") or ()
        )

    def await_operations(self) -> None:
        """A server that is being rebuilt has no channel, so it would miss a new password."""

        def is_idle() -> bool:
            return not (self.nodes.read("v2/overview") or {}).get("Standing", {}).get("RunningOperations")

        wait_until(is_idle, "the running operations, which `orchestray show` lists, to end", WAIT_SECONDS)

    def advance(self, proposal: Proposal, stop: Sequence[SetupStep]) -> Progress:
        """``stop`` has the steps at which the plan's SQL has stopped, if it has."""
        self._proposal, self._neighbours = proposal, neighbours_of(proposal.found, self._settings)
        self.restarts, self.left = [], []
        if stop:
            return self._at_stop(stop)
        if self._begin_changes():
            return Progress.AGAIN
        stages = (self._start_nodes, self._prepare_databases, self._add_servers, self._route, self._rotate)
        for stage in (*stages, self._restart, self._harden):
            if (progress := stage()) is not Progress.DONE:
                return progress
        if self.nodes.hosts and proposal.rebuilds_by_script(self._settings):
            self.left += rebuild_obstacles(server.key for server in proposal.found.servers)
        return Progress.DONE

    def _at_stop(self, stop: Sequence[SetupStep]) -> Progress:
        proposal = self._proposal
        if proposal.count and proposal.steps[proposal.count - 1].need is Need.RELOAD:
            is_loaded = self._options.via and self.nodes.hosts and self._install_nodes()
            return Progress.AGAIN if is_loaded else Progress.STOPPED
        restarted = {step.servers[0] for step in stop if step.action is Action.RESTART}
        if not self._install_databases(proposal.plan.servers) or not (restarted and self._options.via):
            return Progress.STOPPED
        servers = {server.key: server for server in proposal.found.servers if server.key in restarted}
        commands = {key: self.databases.restart_command(server) for key, server in servers.items()}
        job = Job(proposal, self._admin, self._config, self._note)
        if self.is_known(proposal.found):  # its policy would undo the plan's steps
            job.run([step for step in stop if step.need is Need.OPTION_FILE], self.installed)
            restart_in_turn(self._config.path, proposal.found.master.key, commands, self._note)
        else:
            job.run(stop, self.installed, lambda key: restart_directly(key, commands[key], self._admin))
        return Progress.AGAIN

    def _begin_changes(self) -> bool:
        """Return whether the node's account has a new password, which the survey must take up."""
        if self.needs_ca and not (self._authority.is_being_replaced and self._authority.can_sign):
            self._accept()
            self._authority.add_new()
            self._note(f"{self._authority.file}: added a new CA")
        if rotates := self.needs_passwords:
            self._accept()
            self.rotation(self._proposal).begin()
        self.needs_ca = self.needs_passwords = False
        return rotates

    def _start_nodes(self) -> Progress:
        if not self.nodes.hosts:
            is_running = self.nodes.read("v2/overview") is not None
            replicas = self._proposal.plan.servers[0 if is_running else 1 :]
            return Progress.DONE if self._install_databases(replicas) and is_running else Progress.STOPPED
        is_ours, authority = uses_own_certificate(self._config), self._authority
        if is_ours and not authority.is_current(authority.node_file, required_hosts(self._settings)):
            if self._authority.is_being_replaced and not self._install_nodes():
                return Progress.STOPPED
            self._accept()
            self._authority.renew_node(certificate_hosts(self._settings, self._neighbours))
            self._note(f"{self._authority.node_file}: renewed")
        return Progress.DONE if self._install_nodes() else Progress.STOPPED

    def _install_nodes(self) -> bool:
        return self.nodes.install([server.key for server in self._proposal.found.servers])

    def _install_databases(self, servers: Sequence[ServerSetup]) -> bool:
        is_done = self.databases.install(servers, self._proposal.alias, self._neighbours, self._accept)
        self.installed = {server.instance.key for server in servers} if is_done else set()
        return is_done

    def _prepare_databases(self) -> Progress:
        proposal, before = self._proposal, self.installed
        if not self._install_databases(proposal.plan.servers):
            self._route()  # it does not depend on them, which saves a round
            return Progress.STOPPED
        if self.installed != before and any(step.need is Need.OPTION_FILE for step in proposal.steps):
            return Progress.AGAIN
        for server in proposal.plan.servers:
            if self.databases.lacks_certificate(server):
                self._accept()
                if self.databases.load_certificate(server):
                    self._note(f"{server.instance.key}: serves its new certificate")
                else:
                    self.restarts.append(server)
        if proposal.plan.due_restart and proposal.plan.servers[0] not in self.restarts:
            self.restarts.append(proposal.plan.servers[0])
        return Progress.DONE

    def new_servers(self, proposal: Proposal) -> Iterator[NewServer]:
        members = {key for server in proposal.found.servers for key in (server.key, *server.also_known_as)}
        for text in self._options.add_server:
            if (key := InstanceKey.parse(text, self._settings.DefaultInstancePort)) not in members:
                yield NewServer(key, proposal, self._admin, self._config)

    def _add_servers(self) -> Progress:
        proposal = self._proposal
        for new in self.new_servers(proposal):
            self._accept()
            self._folder.add(new.key, new.options)
            databases = self.databases.acting_as(new.admin)
            if not databases.install([new.server], proposal.alias, self._neighbours, self._accept):
                return Progress.STOPPED
            if new.needs_restart() or databases.lacks_certificate(new.server):
                if not self._options.via:
                    self.left.append(SetupStep(Action.RESTART, "restart the empty server", (new.key,)))
                    return Progress.STOPPED
                restart_directly(new.key, databases.restart_command(new.server.instance), new.admin)
                self._note(f"{new.key}: restarted")
            keep_typed_names(self._config, [new.server.instance], [new.key])
            add_names(self._config, [new.server.instance], proposal.alias)
            self._config.save()
            if not self.nodes.install([new.key, *(server.key for server in proposal.found.servers)]):
                return Progress.STOPPED
            new.copy(self._note)
            self._config.add_items("DiscoverySeeds", [str(new.key)])
            self._options.hosts.append(str(new.key))
            return Progress.AGAIN
        return Progress.DONE

    def _route(self) -> Progress:
        keys = [server.key for server in self._proposal.found.servers]
        is_routed = self._proxies.install(self._proposal.alias, keys, self._neighbours)
        return Progress.DONE if is_routed else Progress.STOPPED

    def rotation(self, proposal: Proposal) -> Rotation:
        return Rotation(proposal, self._admin, self._config, self._note)

    def _rotate(self) -> Progress:
        if not (rotation := self.rotation(self._proposal)).is_under_way:
            return Progress.DONE
        self._accept()
        if rotation.advance(self.nodes):
            return Progress.AGAIN
        self._leave_others(rotation.outdated(self.nodes.known_servers()), "still have the old password")
        return Progress.DONE

    def _restart(self) -> Progress:
        master = self._proposal.found.master
        due = [server.instance for server in self.restarts]
        if not (self._options.via and self.nodes.hosts):
            return Progress.DONE
        if master in due and not self._may_restart_master():
            due.remove(master)
        if not due:
            return Progress.DONE
        self._accept()
        self.await_verdict(self._proposal.alias)
        commands = {server.key: self.databases.restart_command(server) for server in due}
        restart_in_turn(self._config.path, master.key, commands, self._note)
        return Progress.AGAIN

    def _may_restart_master(self) -> bool:
        options = self._options
        if options.restart_master is None and has_terminal() and not options.yes:
            port = writer_ports(self._settings).get(self._proposal.alias)
            place = f"port {port} of {name_list(self._settings.HAProxyHosts)}" if port else "a proxy"
            say(f"{self._proposal.found.master.key} needs one restart. Cost: {costs.MASTER_RESTART}.")
            options.restart_master = confirm(
                f"Once all applications connect through {place}: restart it now?"
            )
        return bool(options.restart_master)

    def await_verdict(self, alias: str) -> None:
        """Give the policy a moment to protect the cluster. Whatever remains is for `show` to report."""

        def is_fine() -> bool:
            clusters = (self.nodes.read("v2/overview") or {}).get("Clusters", ())
            return any(row["ClusterAlias"] == alias and row["Severity"] == "info" for row in clusters)

        wait_until(is_fine, f"the node to protect {alias}", _SETTLE_SECONDS, may_expire=True)

    def _harden(self) -> Progress:
        if not self.nodes.hosts:
            return Progress.DONE
        known, servers = self.nodes.known_servers(), self._proposal.plan.servers
        failing = self.hardening.prepare(servers, known, self._neighbours, awaits_restart=bool(self.restarts))
        self._leave_others(failing, "have no certificate from the current CA")
        drops_old = self._authority.is_being_replaced and not failing
        if not (self._config.is_changed or drops_old):
            return Progress.DONE
        self._accept()
        if self._config.is_changed:
            self._note(f"{self._config.path}: set {', '.join(self._config.additions())}")
            self._config.save()
        if drops_old:
            self._authority.drop_old()
            self._note(f"{self._authority.file}: removed the old CA")
        return Progress.AGAIN

    def _leave_others(self, servers: Sequence[InstanceKey], state: str) -> None:
        if servers:
            text = f"{name_list(servers)} {state}: run setup for their cluster, or start or forget them"
            self.left.append(SetupStep(Action.MANUAL, text))
