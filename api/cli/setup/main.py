"""Surveys, plans and carries out what it can, until nothing is left or a person has to act."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext

from api.cli.check_report import cluster_reports, survey_all
from api.cli.setup.administrator import Administrator
from api.cli.setup.api_tls import create_certificate, lacks_certificate
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import find_cluster, typed_servers
from api.cli.setup.files import locked_folder
from api.cli.setup.job import Job
from api.cli.setup.node_keys import add_cluster, add_names, add_node, choose_alias, running_node
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.options import Options, parse
from api.cli.setup.planning import Proposal, propose
from api.cli.setup.reports import Remainder, print_plan, print_steps, print_survival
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


def run(words: Sequence[str]) -> int:
    options = parse(words)
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that a stopped replica is started again
        signal.signal(number, signal.default_int_handler)
    setup = None
    try:
        with nullcontext() if options.dry_run else locked_folder(options.config.absolute().parent):
            return (setup := _Setup(options)).run()
    except (SetupError, ConfigurationError, MySQLError, InvalidInstanceKeyError, OSError) as error:
        causes = str(error).splitlines()
    except KeyboardInterrupt, EOFError:
        causes = ["interrupted"]
    ending = "Run it again to continue." if setup and setup.has_begun else "Nothing was changed."
    print(*(f"orchestray setup: {one_line(cause)}" for cause in causes), ending, sep="\n", file=sys.stderr)
    return 1


class _Setup:
    def __init__(self, options: Options) -> None:
        self._options, self._config = options, ConfigFile(options.config)
        add_node(self._config, options)
        settings = self._config.loaded().settings
        refuse_unsupported(settings)
        refuse_changed_driver()
        if settings.ObserveOnly:
            raise SetupError(f"{self._config.path} has ObserveOnly, which forbids changes: remove that key")
        self._running = running_node(self._config)
        typed = typed_servers(options, settings)
        self._seeds, self._admin = list(typed), Administrator(options, settings)
        self._admin.trust(address for addresses in typed.values() for address in addresses)
        self._folder = OptionFolder(self._config.path.with_name("servers"))
        self._accepted: list[SetupStep] | None = None
        self.has_begun = False

    def run(self) -> int:
        proposal = self._propose()
        if self._options.dry_run:
            return self._dry_run(proposal)
        for _ in range(_MAX_ROUNDS):
            if not self._has_work(proposal):
                break
            self._accept(proposal)
            self._carry_out(proposal)
            if self._steps_at_stop(proposal):
                break
            proposal = self._propose()
        else:
            if self._has_work(proposal):
                print_plan(proposal, self._config, self._folder)
                raise SetupError("these steps have had no effect, perhaps because of a replication filter")
        return self._report(proposal)

    def _propose(self) -> Proposal:
        config, options = self._config, self._options
        found = find_cluster(self._seeds, self._admin, options, config.loaded().settings)
        alias = choose_alias(found, config, options, self._running)
        add_cluster(config, found, alias, options)
        refuse_early_drop(self._running, found, alias, options)
        return propose(found, alias, self._admin, config, options, has_node=self._running is not None)

    def _dry_run(self, proposal: Proposal) -> int:
        if self._has_work(proposal) or self._steps_at_stop(proposal):
            print_plan(proposal, self._config, self._folder)
        else:
            say(f"There is nothing to do for {proposal.alias}.")
        for flag in proposal.unanswered:
            say(f"A real run asks for, or needs {flag}.")
        say("Nothing was changed.")
        return 0

    def _installed(self, proposal: Proposal) -> set[InstanceKey]:
        """The flag cannot refer to lines that the person has not been given yet."""
        return {
            server.instance.key
            for server in proposal.plan.servers
            if self._options.options_installed
            and server.instance.key not in self._folder.changed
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

    def _accept(self, proposal: Proposal) -> None:
        """Ask once. Only a change that the first survey could not foresee needs another answer."""
        installed = self._installed(proposal)
        changes = [step for step in proposal.steps[: proposal.count] if is_change(step, installed)]
        is_new = self._accepted is None or any(step not in self._accepted for step in changes)
        if is_new:
            print_plan(proposal, self._config, self._folder)
        if proposal.unanswered:
            raise SetupError(
                "\n".join(f"there is no terminal to ask: pass {flag}" for flag in proposal.unanswered)
            )
        if is_new and not self._options.yes:
            if not has_terminal():
                raise SetupError("there is no terminal to ask: pass --yes to carry out this plan")
            if not confirm("Carry out this plan?"):
                raise SetupError("the plan was declined")
        self._accepted = changes

    def _carry_out(self, proposal: Proposal) -> None:
        installed, self.has_begun = self._installed(proposal), True
        if lacks_certificate(self._config):
            proxies = (network.partition("/")[0] for network in self._options.proxy)
            create_certificate(self._config, (*proxies, *addresses_of(proposal.found.master.key.hostname)))
        self._config.save()
        for server in proposal.plan.servers:
            self._folder.save_draft(server, proposal.steps)
        Job(proposal, self._admin, self._config).run(installed)
        for server in proposal.plan.servers:
            self._folder.publish(server, proposal.steps, proposal.count)

    def _steps_at_stop(self, proposal: Proposal) -> list[SetupStep]:
        is_complete = proposal.count == len(proposal.steps)
        return [] if is_complete else steps_at_stop(proposal.steps, proposal.count, self._installed(proposal))

    def _report(self, proposal: Proposal) -> int:
        say("" if self.has_begun else "Nothing had to be changed.")
        self._print_survival(proposal)
        remainder = Remainder(proposal, self._config, self._folder, self._options)
        if stop := self._steps_at_stop(proposal):
            say("", "Stopped, because the next steps are yours. In this order, and one server at a time:")
            print_steps(remainder.at_stop(stop))
            return _STOPPED
        if steps := list(remainder.at_end(self._running)):
            say("", "Left for you, in this order:")
            print_steps(steps)
        if offers := remainder.offers():
            say("", "Still open, until you ask for the change:")
            print_steps(offers)
        return 0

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
