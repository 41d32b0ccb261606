"""Prints the plan beforehand, and afterwards what is left and what the cluster would survive."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from api.cli.certificates import CA, CERTIFICATE, KEY
from api.cli.check import step_lines
from api.cli.check_report import step_to_wire
from api.cli.client.endpoint import PACKAGED_CONFIG
from api.cli.setup.api_tls import lacks_certificate
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.node_keys import is_agent_listening, is_api_local
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.options import NO_ADMINISTRATORS, Options
from api.cli.setup.planning import Proposal
from api.cli.setup.terminal import say
from api.cli.setup.weak_spots import PROXIES_FOLLOW
from services.config import Settings, changed_keys, needs_restart, settings_for
from services.model.keys import InstanceKey
from services.model.plurals import name_list, pluralize
from services.model.topology.merging import has_lossless_settings
from services.planning.setup import costs
from services.planning.setup.configuration import REBUILD_SCRIPT, rebuild_script_steps
from services.planning.setup.model import Action, Need, SetupStep, merge_steps
from services.planning.setup.option_files import place_of
from services.planning.setup.proxy_account import LOOPBACK_NETWORKS

_FILE_ACTIONS = (Action.OPTIONS, Action.REMOVE_OPTIONS)


def print_steps(steps: Iterable[SetupStep]) -> None:
    say(*step_lines(map(step_to_wire, merge_steps(list(steps)))))


def print_plan(proposal: Proposal, config: ConfigFile, folder: OptionFolder) -> None:
    found, first = proposal.found, list[SetupStep]()
    if config.new_secrets:
        text = f"save {' and '.join(config.new_secrets)} in {config.secrets_path}"
        first.append(SetupStep(Action.MANUAL, text))
    if lacks_certificate(config):
        first.append(
            SetupStep(Action.MANUAL, f"create a CA and the API's certificate in {config.path.parent}")
        )
    if lines := tuple(config.additions()):
        cost = "a node with this configuration replaces the master if it fails"
        if config.existed and '"UseSSL": true' in lines:
            cost += f"; with TLS, {PROXIES_FOLLOW}, or it stops following failovers"
        if config.limits_open_agent:
            cost += "; a proxy that --proxy does not name stops following failovers"
        if any('"OnLastReplicaLost": "continue"' in line for line in lines):
            cost += f"; {costs.OF_KEY['OnLastReplicaLost']}"
        first.append(SetupStep(Action.CONFIGURATION, f"add to {config.path}", body=lines, cost=cost))
    say(f"The plan for {proposal.alias} ({found.master.key}, {pluralize(len(found.servers), 'server')}):")
    written = {
        server.instance.key
        for server in proposal.plan.servers
        if folder.is_current(server, proposal.steps, len(proposal.steps))
    }
    for index, step in enumerate(proposal.steps):
        is_answered = step.need is Need.GTID_WORKLOAD and index < proposal.count
        if not (is_answered or (step.action in _FILE_ACTIONS and step.servers[0] in written)):
            first.append(_as_proposed(step))
    print_steps(first)
    if proposal.count < len(proposal.steps):
        say(f"This run stops before the step `{proposal.steps[proposal.count].text}`, and says what is left.")


def _as_proposed(step: SetupStep) -> SetupStep:
    """Reword the steps that ``check`` addresses to a person."""
    text, lines = step.text, step.body
    if step.need is Need.REPLICATION_PASSWORD:
        text, lines = (
            "save the replication password with the node's secrets, for this cluster's ClusterSettings",
            (),
        )
    elif step.action is Action.CONFIGURATION:
        text = "add to this cluster's ClusterSettings"
    elif step.action is Action.OPTIONS:
        text, lines = "write to the option file that you will install", lines[1:]
    elif step.action is Action.REMOVE_OPTIONS:
        text = "let that file restore the defaults of these options"
    elif step.action is Action.RESTART or step.need in (Need.RESTARTS, Need.PERSON_LATER):
        text += " (for you)"
    elif step.need is Need.OPTION_FILE:
        text += " (with --options-installed)"
    return replace(step, text=text, body=lines, is_optional=False)


class Remainder:
    """Lists the steps that are left for a person."""

    def __init__(
        self, proposal: Proposal, config: ConfigFile, folder: OptionFolder, options: Options
    ) -> None:
        self._proposal, self._config, self._folder, self._options = proposal, config, folder, options
        self._settings = settings_for(config.loaded().settings, proposal.found.cluster.name, proposal.alias)

    def at_stop(self, steps: Sequence[SetupStep]) -> list[SetupStep]:
        flags = ["--gtid-workload-tested"] if steps[0].need is Need.GTID_WORKLOAD else []
        return [*self._files(), *steps, self._again("continue", *flags)]

    def at_end(self, running: Settings | None) -> Iterator[SetupStep]:
        """``running`` has the settings with which a node was found running."""
        yield from (starting := list(self._node(running)))
        yield from (files := self._files())
        if files and any(step.need is Need.OPTION_FILE for step in self._proposal.steps):
            yield self._again("confirm that, since SQL cannot show it", "--options-installed")
        if self._settings.HAProxyAgentAddress and (starting or self._options.drop_open_account):
            yield self._haproxy()
        if self._proposal.plan.due_restart:
            text = f"{self._proposal.plan.due_restart}. That switches the master, and cuts its connections"
            yield SetupStep(Action.MANUAL, text, body=(self._rolling_restart(),))
        if REBUILD_SCRIPT in self._settings.RebuildProcesses and not Path(REBUILD_SCRIPT).exists():
            yield from rebuild_script_steps({"RebuildProcesses": ()}, self._proposal.plan.servers)
        yield from (
            step for step in self._proposal.steps if step.need is Need.PERSON_LATER and not step.lines
        )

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

    def _files(self) -> list[SetupStep]:
        folder, lines, again = self._folder, list[str](), list[InstanceKey]()
        for server in self._proposal.plan.servers:
            key = server.instance.key
            file, is_due = folder.file_of(key), not (folder.changed or self._options.options_installed)
            if key in folder.changed or (is_due and file.exists()):
                again += [key] if key in folder.rewritten else []
                name, target = shlex.quote(str(file)), shlex.quote(f"root@{key.hostname}:{place_of(server)}")
                appending = f"# append {name} to the last option file that {key} reads, such as /etc/my.cnf"
                lines.append(f"scp {name} {target}" if place_of(server) else appending)
        text = "install the option files, without a restart"
        if not self._proposal.plan.servers[0].is_mysql_since(8):  # later versions have persisted gtid_mode
            text += ". Until then, a restart undoes the new settings"
            text += "" if self._proposal.found.master.is_mariadb else ", and can break replication"
        if again:
            text += (
                f". That of {name_list(again)} has new lines, so install it even if you have done so before"
            )
        elif not folder.changed:
            text += ". Skip this if you have done it"
        return [SetupStep(Action.MANUAL, text, body=tuple(lines))] if lines else []

    def _again(self, text: str, *flags: str) -> SetupStep:
        options, words = self._options, ["orchestray", "setup", *dict.fromkeys(self._options.hosts)]
        words += ["--alias", self._proposal.alias]
        words += ["--config", str(self._config.path)] if self._config.path != PACKAGED_CONFIG else []
        words += ["--admin-file", str(options.admin_file)] if options.admin_file else []
        words += (word for host in options.not_a_server for word in ("--not-a-server", host))
        if options.administrators is not None:
            words += ["--administrators", ",".join(options.administrators) or NO_ADMINISTRATORS]
        words += (word for network in options.proxy for word in ("--proxy", network))
        words += ["--no-haproxy"] if options.no_haproxy else []
        words += ["--manual-semi-sync"] if options.manual_semi_sync else []
        return SetupStep(Action.MANUAL, text, body=(shlex.join([*words, *flags]),))

    def _haproxy(self) -> SetupStep:
        flags = self._config_option + (
            " --login-check" if self._proposal.weak_spots.has_proxy_accounts else ""
        )
        command = (
            f"orchestray template haproxy --cluster {shlex.quote(self._proposal.alias)}{flags} >new.cfg && "
            "mv new.cfg /etc/haproxy/haproxy.cfg && systemctl reload haproxy"
        )
        text = "route the clients through HAProxy's port 3306. This replaces its configuration, so repeat "
        text += "--cluster for any other cluster"
        if self._settings.HAProxyAgentAllowedNetworks == LOOPBACK_NETWORKS:
            text += ". First name each proxy's host with --proxy, since a node answers only its own host"
        return SetupStep(Action.MANUAL, text, body=(command,))

    def _rolling_restart(self) -> str:
        service = "mariadb" if self._proposal.found.master.is_mariadb else "mysql"
        command = f"ssh root@{{host}} systemctl restart {service}"
        return shlex.join(["orchestray", "rolling-restart", self._proposal.alias, "--command", command])


def print_survival(report: dict[str, Any], settings: Settings, *, is_lossless: bool) -> None:
    say(f"If the master died now, with a node running: {report['Summary']}")
    for problem in report["Problems"]:
        say(f"  problem: {problem['Message']}")
        fixes = ["the steps below"] if problem["IsPlanned"] else problem["Fixes"]
        for fix in fixes:
            say(f"    fix: {fix}")
    if settings.DurabilityPolicy != "unmanaged":
        conditions = ["those problems are fixed"] if report["Problems"] else []
        conditions += [] if is_lossless else [f"a node has applied the policy {settings.DurabilityPolicy}"]
        subject = f"Once {' and '.join(conditions)}, the" if conditions else "The"
        say(f"{subject} cluster survives the loss of its master with every acknowledged write.")
        if settings.OnLastReplicaLost == "continue":
            say("Without a replica, writes continue unprotected, and there is no automatic failover.")
    if settings.AuthenticationMethod == "none" and not is_api_local(settings):
        say("Other hosts can read this configuration's API: set a password (docs/deploy/security.md).")
    if settings.uses_sqlite and not settings.RaftEnabled:
        say("Nothing is recovered while this host is down: docs/deploy/raft.md adds nodes.")
