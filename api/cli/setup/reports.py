"""Prints the plan beforehand, and afterwards what was changed and what the cluster would survive."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from api.cli.check import step_lines
from api.cli.check_report import step_to_wire
from api.cli.setup.api_tls import lacks_certificate
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.node_keys import is_api_local
from api.cli.setup.option_folder import OptionFolder
from api.cli.setup.planning import Proposal
from api.cli.setup.terminal import say
from api.cli.setup.weak_spots import PROXIES_FOLLOW
from services.config import Settings
from services.model.plurals import pluralize
from services.planning.setup import costs
from services.planning.setup.model import Action, Need, SetupStep, merge_steps

_FILE_ACTIONS = (Action.OPTIONS, Action.REMOVE_OPTIONS)


@dataclass(slots=True)
class Result:
    alias: str = ""
    has_begun: bool = False
    changed: list[str] = field(default_factory=list)
    left: list[SetupStep] = field(default_factory=list)
    error: str = ""

    def note(self, change: str) -> None:
        self.changed.append(change)
        say(change)

    def to_wire(self) -> dict[str, Any]:
        left = list(map(step_to_wire, merge_steps(self.left)))
        return {"ClusterAlias": self.alias, "Changed": self.changed, "Left": left, "Error": self.error}


def print_steps(steps: Sequence[SetupStep]) -> None:
    for line in step_lines(map(step_to_wire, merge_steps(steps))):
        say(line)


def print_plan(
    proposal: Proposal,
    config: ConfigFile,
    folder: OptionFolder,
    on_hosts: Iterable[SetupStep],
    *,
    has_via: bool,
) -> list[SetupStep]:
    """Print the steps, and return them."""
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
            first.append(_as_proposed(step, has_via=has_via))
    print_steps(first := [*first, *on_hosts])
    stop = proposal.steps[proposal.count : proposal.count + 1]
    if stop and not (has_via and (stop[0].action is Action.RESTART or stop[0].need is Need.RESTARTS)):
        say(f"This run stops before the step `{stop[0].text}`, and says what is left.")
    return first


def _as_proposed(step: SetupStep, *, has_via: bool) -> SetupStep:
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
        text, lines = "write to its option file", lines[1:]
    elif step.action is Action.REMOVE_OPTIONS:
        text = "let that file restore the defaults of these options"
    elif step.need in (Need.PERSON_LATER, Need.REBUILD_ACCESS) or (
        not has_via and (step.action is Action.RESTART or step.need is Need.RESTARTS)
    ):
        text += " (for you)"
    elif step.need is Need.OPTION_FILE and not has_via:
        text += " (with --options-installed)"
    return replace(step, text=text, body=lines, is_optional=False)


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
        say("Nothing is recovered while this host is down: --nodes adds two more (docs/deploy/raft.md).")
