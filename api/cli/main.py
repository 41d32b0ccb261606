"""The entry point of ``orchestray``. It imports only the modules that the subcommand needs."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence

_OVERVIEW = """\
orchestray: high availability for MySQL and MariaDB replication

When you are paged:
  orchestray show [CLUSTER]           what is wrong, why, and how to fix it

Get started:
  orchestray serve --sandbox          try it on real servers on this machine
  orchestray setup HOST               prepare a cluster for failovers, and configure this node
  orchestray check --config FILE      find out whether a failover would work on your servers
  orchestray serve --config FILE      run a node in the foreground

Work with a running node (ORCHESTRATOR_API or -U, by default this host's):
  orchestray -c outlook               show for each cluster which replica would be promoted
  orchestray -c topology -a CLUSTER   show a replication tree
  orchestray -c replication-analysis  list current failures
  orchestray rehearse CLUSTER         show what would happen if the master died now
  orchestray explain [UID]            show what the last recovery decided and did; `replay` recomputes it
  orchestray -c help                  list all client commands

Routine work:
  orchestray rolling-restart CLUSTER  restart or upgrade every server, with one short write pause
  orchestray -c rebuild -i NEW -a CLUSTER   add a server
  orchestray -c retire -i SERVER      remove a server for good

Migrate from orchestrator:
  orchestray import --from FILE       import its downtimes, tags and promotion rules
  orchestray compare --with URL       list the differences between its view and this node's

Operate the nodes:
  orchestray template [NAME]          print a systemd unit, alert rules or another deployment file
  orchestray certificates DIR HOST    create a CA, and a certificate for the nodes
  orchestray raft status              list the raft members; also add, remove, replace and recover
  orchestray backup FILE              back up the store to a file; `restore` restores it

Other commands:
  up, down, status, reload            manage a node inside an existing Ray cluster
  sandbox                             start and stop test servers
  analyze                             analyse a topology saved in a file
  access-token                        create a login token
  health                              check that the local node is up
  completion                          print a script for shell completion

`orchestray help COMMAND` explains one command. `orchestray --version` prints the version.
A usage error exits with 2, or with 3 for `show`.
Client commands (-c) exit with 1 for any error, as orchestrator-client does."""

SUBCOMMANDS = {
    "access-token": "api.cli.access_token",
    "analyze": "api.cli.analyze",
    "backup": "api.cli.backup",
    "certificates": "api.cli.certificates",
    "check": "api.cli.check",
    "compare": "api.cli.compare",
    "completion": "api.cli.completion",
    "down": "api.cli.cluster",
    "explain": "api.cli.explain",
    "health": "api.cli.health",
    "import": "api.cli.importing",
    "raft": "api.cli.raft",
    "rehearse": "api.cli.explain",
    "reload": "api.cli.cluster",
    "replay": "api.cli.explain",
    "restore": "api.cli.backup",
    "rolling-restart": "api.cli.rolling_restart.main",
    "sandbox": "api.cli.sandbox",
    "serve": "api.cli.serve",
    "setup": "api.cli.setup.main",
    "show": "api.cli.show",
    "status": "api.cli.cluster",
    "template": "api.cli.template",
    "up": "api.cli.cluster",
}
_LINUX_ONLY = frozenset({"serve", "sandbox", "up"})
_MULTI_COMMAND_MODULES = frozenset({"api.cli.backup", "api.cli.cluster", "api.cli.explain"})
"""The modules that implement several subcommands, and so receive the subcommand as their first argument."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run the subcommand on the command line, and return its exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    if words[:1] == ["help"] and len(words) > 1:
        words = [words[1], "--help"] if words[1] in SUBCOMMANDS else ["-c", words[1], "--help"]
    if words in ([], ["-h"], ["help"]) or words[0] == "--help":
        print(_OVERVIEW)
        return 0 if words else 2
    command = words[0]
    if command == "--version":
        from services.version import VERSION

        print(f"orchestray {VERSION}")
        return 0
    if command in _LINUX_ONLY and sys.platform != "linux":
        advice = "on macOS use a Linux container or virtual machine, and on Windows WSL 2"
        print(f"orchestray {command} needs Linux: {advice}", file=sys.stderr)
        return 1
    if command not in SUBCOMMANDS and not command.startswith("-"):
        print(f"orchestray: unknown command {command!r}{_suggest_command(command)}", file=sys.stderr)
        return 2
    module = SUBCOMMANDS.get(command, "api.cli.client.main")
    keeps_name = module in _MULTI_COMMAND_MODULES or command not in SUBCOMMANDS
    status: int = importlib.import_module(module).run(words if keeps_name else words[1:])
    return status


def _suggest_command(typed: str) -> str:
    from api.cli.client.commands import COMMANDS
    from api.cli.client.help import suggestion

    if typed in COMMANDS:
        return f"; did you mean `orchestray -c {typed}`?"
    return (
        suggestion(typed, [*SUBCOMMANDS, *(f"-c {name}" for name in COMMANDS)]) or "; see `orchestray help`"
    )


if __name__ == "__main__":
    sys.exit(main())
