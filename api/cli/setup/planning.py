"""Surveys the cluster, gets ``check``'s plan for it, and asks what that plan cannot know."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from api.cli.setup.account import NodeAccount, ReplicationAccount
from api.cli.setup.administrator import Administrator
from api.cli.setup.config_file import ConfigFile
from api.cli.setup.discovery import FoundCluster
from api.cli.setup.options import NO_ADMINISTRATORS, Options
from api.cli.setup.replica_facts import ReplicaReader
from api.cli.setup.terminal import ask, ask_secret, confirm, has_terminal, say
from api.cli.setup.weak_spots import WeakSpots
from services.config import Settings, settings_for
from services.config.files import read_text
from services.inspection.setup_survey import SetupPlan, read_setup_plan
from services.model.plurals import name_list
from services.planning.setup import costs
from services.planning.setup.configuration import REBUILD_SCRIPT, account_step, keys_of
from services.planning.setup.model import Need, SetupError, SetupStep
from services.planning.setup.refusals import (
    BY_HAND,
    refuse_gtids_for_strangers,
    refuse_harm,
    refuse_uncovered,
)
from services.planning.setup.revokes import Revokes
from services.planning.setup.unattended import count_runnable, split_by_server, without_pauses


@dataclass(slots=True)
class Proposal:
    found: FoundCluster
    alias: str
    account: NodeAccount
    plan: SetupPlan
    weak_spots: WeakSpots
    steps: list[SetupStep]
    """The plan's steps, with one server each."""
    count: int = 0
    """The number of steps that need no person."""
    replication_password: str = field(default="", repr=False)
    unanswered: list[str] = field(default_factory=list)
    """The flags for the questions that could not be asked."""

    def rebuilds_by_script(self, settings: Settings) -> bool:
        """Return whether the cluster has the shipped script in ``RebuildProcesses``, or is about to."""
        hooks = settings_for(settings, self.found.cluster.name, self.alias).RebuildProcesses
        added = (hook for step in self.steps for hook in keys_of(step).get("RebuildProcesses", ()))
        return REBUILD_SCRIPT in (*hooks, *added)


def propose(
    found: FoundCluster,
    alias: str,
    admin: Administrator,
    config: ConfigFile,
    options: Options,
    *,
    has_node: bool,
    has_scripts: bool,
) -> Proposal:
    """``has_scripts`` says whether the nodes' hosts get scripts."""
    own = settings_for(config.loaded().settings, found.cluster.name, alias)
    refuse_uncovered(found.master, found.servers, is_set_up=own.DurabilityPolicy != "unmanaged")
    account, unanswered = NodeAccount(found, admin, config), list[str]()
    may_ask = has_terminal() and not options.dry_run
    plan = _read_plan(found, alias, account, config, options)
    if plan.adds_continue:
        while may_ask and options.on_last_replica_lost not in ("continue", "block"):
            options.on_last_replica_lost = _ask_for_pair()
        if not options.on_last_replica_lost:
            unanswered.append("--on-last-replica-lost continue|block, since only one replica can acknowledge")
        elif options.on_last_replica_lost == "block" or all(
            step.need is not Need.RELOAD for step in plan.steps
        ):
            config.add_for_cluster(alias, {"OnLastReplicaLost": options.on_last_replica_lost})
            plan = _read_plan(found, alias, account, config, options)
    revokes = Revokes({server.key: admin.exempt_accounts(server) for server in found.servers}, account.user)
    unanswered += _ask_for_administrators(revokes.in_question, options, may_ask=may_ask)
    settings = settings_for(config.loaded().settings, found.cluster.name, alias)
    weak_spots = WeakSpots(found, admin, settings, options)
    steps = split_by_server(
        [*revokes.steps(options.administrators), *account.steps(), *plan.steps, *weak_spots.steps()]
    )
    steps = [*_new_password(settings, options), *without_pauses(steps, found.master, found.servers)]
    steps = [step for step in steps if not (has_scripts and step.need is Need.REBUILD_ACCESS)]
    refuse_gtids_for_strangers(steps, [reader.server_id for reader in found.unseen])
    if (
        may_ask
        and not options.gtid_workload_tested
        and any(step.need is Need.GTID_WORKLOAD for step in steps)
    ):
        options.gtid_workload_tested = _ask_for_workload(plan)
    count = count_runnable(steps, has_tested_workload=options.gtid_workload_tested, is_node_running=has_node)
    refuse_harm(steps[:count], found.master, found.servers, ReplicaReader(admin, config.loaded().settings))
    proposal = Proposal(found, alias, account, plan, weak_spots, steps, count, unanswered=unanswered)
    unanswered += _ask_for_replicas(steps[:count], options, may_ask=may_ask)
    if any(step.need is Need.REPLICATION_PASSWORD for step in (steps if options.via else steps[:count])):
        unanswered += _ask_for_password(proposal, admin, options, may_ask=may_ask)
    return proposal


def _new_password(settings: Settings, options: Options) -> Iterator[SetupStep]:
    file = options.replication_password_file
    if settings.ReplicationUser and file and _password_in(file) != settings.ReplicationPassword.reveal():
        yield account_step(settings.ReplicationUser)


def _password_in(file: Path) -> str:
    return read_text(file).rstrip("\r\n")


def _read_plan(
    found: FoundCluster, alias: str, account: NodeAccount, config: ConfigFile, options: Options
) -> SetupPlan:
    loaded, name = config.loaded(), found.cluster.name
    settings = account.with_administrator(settings_for(loaded.settings, name, alias))
    given = loaded.keys_given_for(name, alias)
    plan = asyncio.run(
        read_setup_plan(
            found.master,
            found.servers,
            settings,
            given,
            is_manual=options.manual_semi_sync,
            read=account.read,
        )
    )
    if plan.limit:
        raise SetupError(f"no safe order of steps is known while {plan.limit}: {BY_HAND}")
    return plan


def _ask_for_administrators(names: Sequence[str], options: Options, *, may_ask: bool) -> Iterator[str]:
    if not names or options.administrators is not None:
        return
    if not may_ask:
        yield (
            f"--administrators USER[@HOST],…|{NO_ADMINISTRATORS}, to say which of these accounts may go "
            f"on writing despite read_only: {', '.join(names)}"
        )
        return
    risk = "can write despite read_only, also on a replica or a replaced master, where those writes are lost"
    say(f"{', '.join(names)} {risk}.", "setup revokes that privilege, except from administrators.")
    options.administrators = [
        name for name in names if confirm(f"Is {name} an administrator, and no application?")
    ]


def _ask_for_pair() -> str:
    say(
        "Only one replica can acknowledge commits. Choose what the master does without it:",
        f"  continue  {costs.OF_KEY['OnLastReplicaLost']}",
        "  block     commits wait until a replica is back, also after a failover; none is ever unprotected",
    )
    return ask("continue or block?").lower()


def _ask_for_workload(plan: SetupPlan) -> bool:
    master = plan.servers[0]
    say(f"With GTIDs, {costs.GTID_CONSISTENCY}.")
    if master.variables["enforce_gtid_consistency"] == "OFF":
        say("Answer no to have the master log such statements first, and run setup again later.")
    return confirm(
        f"Has the usual workload run long enough on {master.instance.key} without such a statement?"
    )


def _ask_for_replicas(steps: Sequence[SetupStep], options: Options, *, may_ask: bool) -> Iterator[str]:
    names = name_list([step.servers[0] for step in steps if step.need is Need.NO_REPLICA_WRITES])
    if not any(step.need is Need.NO_REPLICA_WRITES for step in steps) or options.no_replica_writes:
        return
    if not may_ask:
        yield f"--no-replica-writes, if no application writes to {names}"
    elif confirm(f"The plan makes {names} read-only. Is it certain that no application writes there?"):
        options.no_replica_writes = True
    else:
        raise SetupError(f"a failover could lose what is written to {names}: move those writes to the master")


def _ask_for_password(
    proposal: Proposal, admin: Administrator, options: Options, *, may_ask: bool
) -> Iterator[str]:
    account = ReplicationAccount(proposal.found, admin)
    if options.replication_password_file is not None:
        password = _password_in(options.replication_password_file)
    elif not (password := options.typed_password or account.password_in_table() or account.stored_password()):
        if not may_ask:
            yield f"--replication-password-file FILE, with the password of {account.user}"
            return
        password = options.typed_password = ask_secret(f"Password of the replication account {account.user}:")
    if account.is_wrong(password):
        raise SetupError(f"that is not the password of {account.user} on {proposal.found.master.key}")
    proposal.replication_password = password
