"""Lists the steps that a run leaves for a person."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from api.cli.client.endpoint import PACKAGED_CONFIG
from api.cli.setup.authority import CA, CERTIFICATE, KEY
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.node_keys import is_agent_listening
from api.cli.setup.options import NO_ADMINISTRATORS, Options
from api.cli.setup.planning import Proposal
from api.cli.setup.rollout import Rollout
from api.cli.setup.site_keys import routed_aliases, writer_ports
from services.config import Settings, changed_keys, needs_restart, settings_for
from services.host.lookups import is_own_host
from services.leadership.raft.from_settings import http_uri
from services.model.plurals import name_list
from services.model.topology.merging import has_lossless_settings
from services.planning.setup import costs
from services.planning.setup.configuration import REBUILD_SCRIPT, rebuild_script_steps
from services.planning.setup.host_scripts import Role
from services.planning.setup.model import Action, Need, SetupStep
from services.planning.setup.proxy_account import LOOPBACK_NETWORKS


class Remainder:
    def __init__(self, proposal: Proposal, config: ConfigFile, options: Options, rollout: Rollout) -> None:
        self._proposal, self._config, self._options, self._rollout = proposal, config, options, rollout
        self._settings = settings_for(config.loaded().settings, proposal.found.cluster.name, proposal.alias)

    def at_stop(self, steps: Sequence[SetupStep]) -> list[SetupStep]:
        flags = ["--gtid-workload-tested"] if steps[0].need is Need.GTID_WORKLOAD else []
        scripts = self._scripts()
        return [*scripts, *steps, self._again("continue", *flags, *["--options-installed"] * bool(scripts))]

    def at_end(self, running: Settings | None, *, is_stopped: bool) -> Iterator[SetupStep]:
        """``running`` has the settings with which a node was found running."""
        proposal, rollout = self._proposal, self._rollout
        yield from (starting := [] if rollout.nodes.hosts else list(self._node(running)))
        yield from (scripts := self._scripts())
        yield from rollout.left
        if is_stopped:
            yield self._again("continue", *["--options-installed"] * bool(scripts))
        is_routed = (
            self._settings.HAProxyHosts or not self._settings.HAProxyAgentAddress or self._options.no_haproxy
        )
        if not is_routed and (
            starting or self._options.drop_open_account or not (is_stopped or self._is_followed())
        ):
            yield self._haproxy()
        if rollout.restarts:
            yield from self._restarts()
        is_missing = REBUILD_SCRIPT in self._settings.RebuildProcesses and not Path(REBUILD_SCRIPT).exists()
        if is_missing and not rollout.nodes.hosts:
            yield from rebuild_script_steps({"RebuildProcesses": ()}, proposal.plan.servers)
        yield from (step for step in proposal.steps if step.need is Need.PERSON_LATER)

    def closing_words(self, administrator: str) -> Iterator[str]:
        settings = self._settings
        if settings.RaftEnabled and settings.AuthenticationMethod == "basic":
            login = f"{settings.HTTPAuthUser}, with HTTPAuthPassword (see {self._config.secrets_path})"
            page = f"{http_uri(settings)}{settings.URLPrefix}/"
            yield f"Every node serves the web page, as at {page}. Log in as {login}."
        yield f"The nodes do not use the servers' account {administrator}: drop it if it was only for setup."

    def _is_followed(self) -> bool:
        reply = self._rollout.nodes.read(f"v2/haproxy/servers?cluster={self._proposal.alias}")
        return bool(reply and reply.get("Following"))

    def _restarts(self) -> Iterator[SetupStep]:
        names = name_list([server.instance.key for server in self._rollout.restarts])
        why = (
            self._proposal.plan.due_restart.partition(": ")[0]
            or f"{names} can serve TLS only after a restart"
        )
        port = writer_ports(self._settings).get(self._proposal.alias)
        place = f"port {port} of {name_list(self._settings.HAProxyHosts)}" if port else "a proxy"
        text = f"{why}. Once all applications connect through {place}, restart it"
        if self._options.via and self._rollout.nodes.hosts:
            yield replace(self._again(text, "--restart-master"), cost=costs.MASTER_RESTART)
            return
        yield SetupStep(Action.MANUAL, text, body=(self._rolling_restart(),), cost=costs.MASTER_RESTART)
        if any(map(self._rollout.databases.gets_certificate, self._rollout.restarts)):
            yield self._again("continue")

    @property
    def _config_option(self) -> str:
        """The option with which the client finds a login or a certificate."""
        is_needed = self._settings.has_authentication or self._settings.UseSSL
        path = self._config.path
        return f" --config {shlex.quote(str(path))}" if is_needed and path != PACKAGED_CONFIG else ""

    def offers(self) -> list[SetupStep]:
        return [self._again(offer.text, offer.flag) for offer in self._proposal.weak_spots.offers()]

    def _node(self, running: Settings | None) -> Iterator[SetupStep]:
        settings, is_packaged = self._config.loaded().settings, self._config.path == PACKAGED_CONFIG
        if self._options.tls and (settings.RaftEnabled or not settings.uses_sqlite):
            yield SetupStep(
                Action.MANUAL,
                f"give every other node the same TLS keys, and the files {CA}, {CERTIFICATE} and {KEY}. They "
                "must name it: see `orchestray certificates --help`",
            )
        if running is None:
            serve = f"orchestray serve --config {shlex.quote(str(self._config.path))}"
            start = "systemctl enable --now orchestray" if is_packaged else serve
            yield SetupStep(
                Action.MANUAL,
                "start the node, and repeat `show` until it says OK",
                body=(start, f"orchestray show{self._config_option}"),
            )
        elif verb := self._refresh(running, settings):
            others = (
                ""
                if settings.uses_sqlite and not settings.RaftEnabled
                else "; add the keys and secrets on every node"
            )
            yield SetupStep(Action.MANUAL, f"{verb} the node{others}", body=(f"systemctl {verb} orchestray",))

    def _refresh(self, running: Settings, settings: Settings) -> str:
        """Also notice the keys that an earlier run has added, by their missing effect."""
        changed, is_managed = changed_keys(running, settings), self._settings.DurabilityPolicy != "unmanaged"
        if needs_restart(changed) or (settings.HAProxyAgentAddress and not is_agent_listening(settings)):
            return "restart"
        return (
            "reload"
            if changed or (is_managed and not has_lossless_settings(self._proposal.found.master))
            else ""
        )

    def _scripts(self) -> list[SetupStep]:
        scripts, steps = self._rollout.scripts, list[SetupStep]()
        for role in dict.fromkeys(script.role for script in scripts.pending):
            lines = []
            for script in (script for script in scripts.pending if script.role is role):
                remote = "" if is_own_host(script.host) else f"ssh {shlex.quote(f'root@{script.host}')} "
                lines.append(f"{remote}sh <{shlex.quote(str(scripts.path_of(script)))}")
            text = f"run the script of each {role} host, one at a time"
            if role is Role.DATABASE:
                folder = self._config.path.with_name("servers")
                text += f". It restarts nothing. Its option file is also in {folder}"
            steps.append(SetupStep(Action.MANUAL, text, body=tuple(lines)))
        return steps

    def _again(self, text: str, *flags: str) -> SetupStep:
        options, words = self._options, ["orchestray", "setup", *dict.fromkeys(self._options.hosts)]
        words += ["--alias", self._proposal.alias]
        words += ["--config", str(self._config.path)] if self._config.path != PACKAGED_CONFIG else []
        words += ["--admin-file", str(options.admin_file)] if options.admin_file else []
        words += (word for host in options.not_a_server for word in ("--not-a-server", host))
        if options.administrators is not None:
            words += ["--administrators", ",".join(options.administrators) or NO_ADMINISTRATORS]
        words += (word for network in options.proxy for word in ("--proxy", network))
        lists = {
            "--nodes": ",".join(options.nodes),
            "--proxies": ",".join(options.proxies),
            "--via": options.via,
        }
        words += (word for flag, value in lists.items() if value for word in (flag, value))
        words += (word for host in options.add_server for word in ("--add-server", host))
        words += ["--no-server-certificates"] if options.no_server_certificates else []
        words += ["--yes"] if options.yes else []
        words += ["--no-haproxy"] if options.no_haproxy else []
        words += ["--manual-semi-sync"] if options.manual_semi_sync else []
        return SetupStep(Action.MANUAL, text, body=(shlex.join([*words, *flags]),))

    def _haproxy(self) -> SetupStep:
        flags = self._config_option + (
            " --login-check" if self._proposal.weak_spots.has_proxy_accounts else ""
        )
        aliases = dict.fromkeys((*routed_aliases(self._settings), self._proposal.alias))
        clusters = " ".join(f"--cluster {shlex.quote(alias)}" for alias in aliases)
        command = (
            f"orchestray template haproxy {clusters}{flags} >new.cfg && haproxy -c -f new.cfg && "
            "cp new.cfg /etc/haproxy/haproxy.cfg && systemctl enable haproxy && "
            "systemctl reload-or-restart haproxy"
        )
        text = (
            "route the clients: name the proxies' hosts with --proxies, or pass --no-haproxy. Or replace "
            "the whole configuration of an HAProxy 2.6 or newer, under SELinux with haproxy_connect_any on"
        )
        if self._settings.HAProxyAgentAllowedNetworks == LOOPBACK_NETWORKS:
            text += ". First name each proxy's host with --proxy, since a node answers only its own host"
        return SetupStep(Action.MANUAL, text, body=(command,))

    def _rolling_restart(self) -> str:
        master = self._proposal.plan.servers[0]
        is_rpm = master.variables.get("socket") == "/var/lib/mysql/mysql.sock"
        service = "mariadb" if master.instance.is_mariadb else "mysqld" if is_rpm else "mysql"
        command = f"ssh root@{{host}} systemctl restart {service}"
        return shlex.join(
            ["orchestray", "rolling-restart", self._proposal.alias, "--switch-back", "--command", command]
        )
