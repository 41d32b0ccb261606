"""Surveys, plans and carries out what it can, until nothing is left or a person has to act."""

from __future__ import annotations

import json
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext, redirect_stdout

from api.cli.check_report import cluster_reports, survey_all
from api.cli.client.options import ClientError
from api.cli.setup.administrator import TLS_KEYS, Administrator
from api.cli.setup.api_tls import certificate_hosts, lacks_certificate
from api.cli.setup.authority import Authority
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import find_cluster, typed_servers
from api.cli.setup.files import locked_folder
from api.cli.setup.job import Job
from api.cli.setup.node_keys import (
    add_cluster,
    add_names,
    add_node,
    choose_alias,
    is_new_cluster,
    keep_typed_names,
    running_node,
)
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.options import Options, parse
from api.cli.setup.outline import outline_hosts
from api.cli.setup.planning import Proposal, propose
from api.cli.setup.remainder import Remainder
from api.cli.setup.reports import Result, print_plan, print_steps, print_survival
from api.cli.setup.rollout import Progress, Rollout
from api.cli.setup.site_keys import add_proxies, add_site, admit_servers, neighbours_of
from api.cli.setup.terminal import confirm, has_terminal, say
from api.cli.setup.weak_spots import refuse_early_drop
from services.config import ConfigurationError, settings_for
from services.host.lookups import addresses_of
from services.model.escaping import one_line
from services.model.keys import InstanceKey, InvalidInstanceKeyError
from services.model.topology.merging import has_lossless_settings
from services.mysql.errors import MySQLError
from services.node.startup_checks import refuse_changed_driver, refuse_unsupported
from services.planning.setup.model import SetupError, SetupStep
from services.planning.setup.unattended import is_change, steps_at_stop

_STOPPED = 3
_MAX_ROUNDS = 3
_MAX_STAGES = 30


def run(words: Sequence[str]) -> int:
    options = parse(words)
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that a stopped replica is started again
        signal.signal(number, signal.default_int_handler)
    result = Result()
    with redirect_stdout(sys.stderr) if options.json else nullcontext():
        status = _run(options, result)
    if options.json:
        print(json.dumps(result.to_wire(), indent=2))
    return status


def _run(options: Options, result: Result) -> int:
    try:
        with nullcontext() if options.dry_run else locked_folder(options.config.absolute().parent):
            _Setup(options, result).run()
    except (
        SetupError,
        ConfigurationError,
        MySQLError,
        InvalidInstanceKeyError,
        ClientError,
        OSError,
    ) as error:
        result.error = str(error)
    except KeyboardInterrupt, EOFError:
        result.error = "interrupted"
    else:
        return _STOPPED if result.left and not options.dry_run else 0
    causes = (f"orchestray setup: {one_line(cause)}" for cause in result.error.splitlines())
    ending = "Run it again to continue." if result.has_begun else "Nothing was changed."
    print(*causes, ending, sep="\n", file=sys.stderr)
    return 1


class _Setup:
    def __init__(self, options: Options, result: Result) -> None:
        self._options, self._result, config = options, result, ConfigFile(options.config)
        self._config = config
        add_node(config, options)
        add_site(config, options)
        settings = config.loaded().settings
        refuse_unsupported(settings)
        refuse_changed_driver()
        if settings.ObserveOnly:
            raise SetupError(f"{config.path} has ObserveOnly, which forbids changes: remove that key")
        self._running = running_node(config)
        typed = typed_servers(options, settings, may_admit=bool(options.via))
        self._admin = Administrator(options, lambda: config.loaded().settings)
        self._admin.trust(address for addresses in typed.values() for address in addresses)
        seeds = (InstanceKey.parse(seed, settings.DefaultInstancePort) for seed in settings.DiscoverySeeds)
        self._known = {(one, seed.port) for seed in seeds for one in addresses_of(seed.hostname)}
        """The addresses and ports that an earlier run has confirmed."""
        if options.via:
            self._admin.trust(address for address, _ in self._known)
        self._folder = OptionFolder(config.path.with_name("servers"))
        self._rollout = Rollout(
            config, options, self._admin, self._folder, accept=self._accept, note=result.note
        )
        self._accepted: list[SetupStep] | None = None

    def run(self) -> None:
        if self._options.rotate_passwords and not self._options.dry_run:
            self._rollout.await_operations()
        self._allow_missing_certificates()
        self._proposal = self._propose()
        self._result.alias = self._proposal.alias
        self._rollout.refuse_early(self._proposal)
        if self._options.dry_run:
            self._dry_run(self._proposal)
            return
        for _ in range(_MAX_STAGES):
            self._change_servers()
            stop = self._steps_at_stop(self._proposal)
            if (progress := self._rollout.advance(self._proposal, stop)) is not Progress.AGAIN:
                self._report(self._proposal, stop, is_stopped=progress is Progress.STOPPED)
                return
            self._running = running_node(self._config)
            self._proposal = self._propose()
        raise SetupError("the steps on the hosts keep having no effect: see what was changed above")

    def _change_servers(self) -> None:
        for _ in range(_MAX_ROUNDS):
            if not self._has_work(self._proposal):
                return
            self._accept()
            self._carry_out(self._proposal)
            if self._steps_at_stop(self._proposal):
                return
            self._proposal = self._propose()
        if self._has_work(self._proposal):
            self._print_plan()
            raise SetupError("these steps have had no effect, perhaps because of a replication filter")

    @property
    def _seeds(self) -> list[InstanceKey]:
        port = self._config.loaded().settings.DefaultInstancePort
        return [InstanceKey.parse(text, port) for text in self._options.hosts]

    def _allow_missing_certificates(self) -> None:
        """New servers get theirs only in a restart, for which the nodes must reach them."""
        settings, authority = self._config.loaded().settings, Authority(self._config.path.parent)
        if settings.MySQLTopologySSLCAFile != str(authority.file) or self._options.no_server_certificates:
            return
        new = (
            key
            for key in self._seeds
            if self._known.isdisjoint((one, key.port) for one in addresses_of(key.hostname))
        )
        if any(self._admin.lacks_tls(key) for key in new):
            for name in TLS_KEYS:
                self._config.remove(name)

    def _propose(self) -> Proposal:
        config, options = self._config, self._options
        found = find_cluster(self._seeds, self._admin, options, config.loaded().settings)
        is_new = is_new_cluster(found, config.loaded().settings) and not found.alias
        if (
            is_new
            and not self._rollout.is_known(found)
            and keep_typed_names(config, found.servers, self._seeds)
        ):
            found = find_cluster(self._seeds, self._admin, options, config.loaded().settings)
        alias = choose_alias(found, config, options, self._running)
        add_cluster(config, found, alias, options)
        add_proxies(config, found, alias, options)
        if options.via and (settings := config.loaded().settings).MySQLTopologyAllowedNetworks:
            new = (InstanceKey.parse(text, 1) for text in options.add_server)
            keys = (*(server.key for server in found.servers), *new)
            admit_servers(config, (key.hostname for key in keys), neighbours_of(found, settings))
        refuse_early_drop(self._running, found, alias, options)
        has_node, has_scripts = self._running is not None, bool(self._rollout.nodes.hosts)
        return propose(found, alias, self._admin, config, options, has_node=has_node, has_scripts=has_scripts)

    def _print_plan(self) -> list[SetupStep]:
        outline = outline_hosts(self._proposal, self._config, self._options, self._rollout)
        return print_plan(
            self._proposal, self._config, self._folder, outline, has_via=bool(self._options.via)
        )

    def _dry_run(self, proposal: Proposal) -> None:
        asks = self._options.via or self._options.rotate_passwords or self._options.new_ca
        if asks or self._options.add_server or self._has_work(proposal) or self._steps_at_stop(proposal):
            self._result.left = self._print_plan()
        else:
            say(f"There is nothing to do for {proposal.alias}.")
        for flag in proposal.unanswered:
            say(f"A real run asks for, or needs {flag}.")
        say("Nothing was changed.")

    def _installed(self, proposal: Proposal) -> set[InstanceKey]:
        """The flag cannot refer to lines that the person has not been given yet."""

        def is_given(key: InstanceKey) -> bool:
            return self._options.options_installed and key not in self._folder.changed

        return {
            server.instance.key
            for server in proposal.plan.servers
            if (server.instance.key in self._rollout.installed or is_given(server.instance.key))
            and self._folder.is_current(server, proposal.steps, proposal.count)
        }

    def _has_work(self, proposal: Proposal) -> bool:
        installed, steps, count = self._installed(proposal), proposal.steps, proposal.count
        return (
            self._config.is_changed
            or lacks_certificate(self._config)
            or any(is_change(step, installed) for step in steps[:count])
            or not all(self._folder.is_current(server, steps, count) for server in proposal.plan.servers)
        )

    def _accept(self) -> None:
        """Ask once. Only a change that the first survey could not foresee needs another answer."""
        proposal = self._proposal
        installed = self._installed(proposal)
        changes = [step for step in proposal.steps[: proposal.count] if is_change(step, installed)]
        is_new = self._accepted is None or any(step not in self._accepted for step in changes)
        if is_new:
            self._print_plan()
        if proposal.unanswered:
            raise SetupError(
                "\n".join(f"there is no terminal to ask: pass {flag}" for flag in proposal.unanswered)
            )
        if is_new and not self._options.yes:
            if not has_terminal():
                raise SetupError("there is no terminal to ask: pass --yes to carry out this plan")
            if not confirm("Carry out this plan?"):
                raise SetupError("the plan was declined")
        self._accepted = [*(self._accepted or ()), *(proposal.steps if self._options.via else changes)]
        self._result.has_begun = True

    def _carry_out(self, proposal: Proposal) -> None:
        config, installed = self._config, self._installed(proposal)
        if lacks_certificate(config):
            settings, proxies = (
                config.loaded().settings,
                (one.partition("/")[0] for one in self._options.proxy),
            )
            neighbours = (*proxies, *settings.HAProxyHosts, proposal.found.master.key.hostname)
            Authority(config.path.parent).renew_node(certificate_hosts(settings, neighbours))
        if config.is_changed:
            self._result.changed.append(f"{config.path}: saved")
            config.save()
        for server in proposal.plan.servers:
            self._folder.save_draft(server, proposal.steps)
        Job(proposal, self._admin, config, self._result.note).run(proposal.steps[: proposal.count], installed)
        for server in proposal.plan.servers:
            self._folder.publish(server, proposal.steps, proposal.count)
        self._rollout.installed &= installed

    def _steps_at_stop(self, proposal: Proposal) -> list[SetupStep]:
        is_complete = proposal.count == len(proposal.steps)
        return [] if is_complete else steps_at_stop(proposal.steps, proposal.count, self._installed(proposal))

    def _report(self, proposal: Proposal, stop: Sequence[SetupStep], *, is_stopped: bool) -> None:
        rollout, result = self._rollout, self._result
        say("" if result.changed else "Nothing had to be changed.")
        if result.changed and self._options.via and rollout.nodes.hosts and not is_stopped:
            rollout.await_verdict(proposal.alias)
        self._print_survival(proposal)
        remainder = Remainder(proposal, self._config, self._options, rollout)
        if stop:
            say("", "Stopped, because the next steps are yours. In this order, and one server at a time:")
            result.left = remainder.at_stop(stop)
        elif steps := list(remainder.at_end(self._running, is_stopped=is_stopped)):
            say("", "Left for you, in this order:")
            result.left = steps
        print_steps(result.left)
        if result.changed and rollout.nodes.hosts and not result.left:
            say(*remainder.closing_words(self._admin.user))
        if not stop and (offers := remainder.offers()):
            say("", "Still open, until you ask for the change:")
            print_steps(offers)

    def _print_survival(self, proposal: Proposal) -> None:
        """Judge with the node's own account, and under the names by which the node will know the servers."""
        config, master = self._config, proposal.found.master.key
        inventory = survey_all(config.loaded().settings, [master])
        topology = inventory.topology(time.monotonic())
        if all(cluster.alias != proposal.alias for cluster in topology.clusters):
            add_names(config, topology.instances.values(), proposal.alias)
            config.save()
            inventory = survey_all(config.loaded().settings, [master])
        loaded = config.loaded()
        for report in cluster_reports(inventory, loaded, is_manual=self._options.manual_semi_sync):
            settings = settings_for(loaded.settings, report["ClusterName"], report["ClusterAlias"])
            print_survival(report, settings, is_lossless=has_lossless_settings(proposal.found.master))
