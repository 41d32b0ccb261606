"""Describes the work on the hosts, which follows the SQL in the plan."""

from __future__ import annotations

from collections.abc import Iterator

from api.cli.setup.config_file import ConfigFile
from api.cli.setup.options import Options
from api.cli.setup.planning import Proposal
from api.cli.setup.rollout import Rollout
from api.cli.setup.site_keys import writer_ports
from services.model.plurals import name_list
from services.planning.setup import costs
from services.planning.setup.model import Action, SetupStep


def outline_hosts(
    proposal: Proposal, config: ConfigFile, options: Options, rollout: Rollout
) -> Iterator[SetupStep]:
    settings, servers = config.loaded().settings, proposal.plan.servers

    verb = "run" if options.via else "write"
    yield from _outline_nodes(rollout, verb)
    hosts = ", ".join(dict.fromkeys(rollout.databases.host_of(server.instance) for server in servers))
    yield _step(f"{verb} a script for each of {hosts} that needs one: it installs the option file")
    if rollout.nodes.hosts and proposal.found.master.is_mariadb and proposal.rebuilds_by_script(settings):
        yield _step(
            "let those scripts install mariadb-backup and an ssh key, for rebuilds", costs.ROOT_ACCESS
        )
    if lacking := [server.instance.key for server in servers if rollout.databases.lacks_certificate(server)]:
        text = f"give {name_list(lacking)} a certificate from this CA, and then require verified TLS"
        yield _step(f"{text} (--no-server-certificates declines)", costs.SERVER_CERTIFICATES)
    if rollout.hardening.lacks_networks(servers):
        yield _step("let the nodes log in only within the servers' subnets (MySQLTopologyAllowedNetworks)")
    for server in rollout.new_servers(proposal):
        yield _step(
            f"install the files of the empty server {server.key}, restart it, and copy the data to it"
        )
    if (port := writer_ports(settings).get(proposal.alias)) and settings.HAProxyHosts:
        text = f"it installs HAProxy if that is missing, and adds the routes, with port {port} for writers"
        yield _step(
            f"{verb} a script for the proxies on {', '.join(settings.HAProxyHosts)}: {text}",
            costs.ROUTES,
        )
    if rollout.needs_passwords:
        yield _step("replace the passwords of the node's account and of replication", costs.ROTATION)
    elif rollout.rotation(proposal).is_under_way:
        yield _step("finish the replacement of passwords that an earlier run has begun")
    if options.restart_master and options.via:
        yield _step(
            "if the master needs a restart, switch to a replica for that, and back", costs.MASTER_RESTART
        )


def _outline_nodes(rollout: Rollout, verb: str) -> Iterator[SetupStep]:
    if rollout.needs_ca:
        yield _step("create a new CA, let all nodes trust it, and replace all certificates", costs.NEW_CA)
    for change, names in zip(("add", "remove"), rollout.nodes.member_changes(), strict=True):
        if names:
            yield _step(f"{change} the raft members {', '.join(names)}", costs.MEMBERS)
    if rollout.nodes.hosts:
        text = "it installs these files, and starts the node, or reloads or restarts one at a time"
        yield _step(f"{verb} a script for the nodes on {', '.join(rollout.nodes.hosts)}: {text}")


def _step(text: str, cost: str = "") -> SetupStep:
    return SetupStep(Action.MANUAL, text, cost=cost)
