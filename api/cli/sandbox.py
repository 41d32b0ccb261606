"""``orchestray sandbox up|down|status|restart``: manages local test servers for trying out failovers."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from api.cli.sandbox_options import add_sandbox_options, sandbox_image, sandbox_spec
from services.host.ports import NoFreePortError
from services.sandbox.describe import server_lines, usage_lines
from services.sandbox.detached import bring_up, inspect, restart_dead, take_down
from services.sandbox.errors import SandboxError
from services.sandbox.kinds import DEFAULT_KIND, KINDS
from services.sandbox.state import CLIENT_FILE, CONFIGURATION_FILE, state_directory


def run(argv: Sequence[str]) -> int:
    """Run a subcommand. Return 0 on success, 1 on failure (reason on stderr), or 2 for a usage error."""
    try:
        arguments = _parser().parse_args(argv)
    except SystemExit as stop:  # argparse has printed the reason
        return int(stop.code or 0)
    try:
        if arguments.command == "up":
            return _up(arguments)
        if arguments.command == "down":
            return _down()
        if arguments.command == "restart":
            print(f"restarted: {', '.join(map(str, restart_dead())) or 'none, all are running'}")
        return _print_status()
    except (NoFreePortError, SandboxError) as error:
        print(f"orchestray sandbox: {error}", file=sys.stderr)
        return 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="orchestray sandbox",
        description="Run a test topology of real servers on 127.0.0.1: one master and its replicas.",
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="up|down|status|restart")
    up = commands.add_parser("up", help="start a sandbox and leave it running")
    up.add_argument("kind", nargs="?", choices=KINDS, default=DEFAULT_KIND, help=f"default: {DEFAULT_KIND}")
    add_sandbox_options(up)
    commands.add_parser("down", help="kill the sandbox servers and remove their data")
    commands.add_parser("status", help="show the state of the sandbox servers")
    commands.add_parser("restart", help="start the servers that were killed or have shut down")
    return parser


def _up(arguments: argparse.Namespace) -> int:
    if arguments.image and arguments.kind != "docker":
        raise SandboxError("--image: only valid for a docker sandbox")
    bring_up(
        sandbox_spec(arguments), arguments.kind, sandbox_image(arguments), arguments.server_version or ""
    )
    _print_status()
    directory = state_directory()
    print(f"monitor it:       orchestray serve --config {directory / CONFIGURATION_FILE}")
    print("stop it:          orchestray sandbox down")
    return 0


def _print_status() -> int:
    state, views = inspect()
    if not state.servers:
        print("the sandbox was interrupted while starting; clean up with: orchestray sandbox down")
        return 1
    running = sum(view.pid is not None for view in views)
    mode = "managed" if state.self_healing else "lossless semi-sync" if state.semi_sync else "asynchronous"
    print(f"sandbox ({state.kind}): {running} of {len(views)} servers running, {mode} replication with GTID")
    for line in server_lines(views) + usage_lines(views, state_directory() / CLIENT_FILE):
        print(line)
    return 0


def _down() -> int:
    stopped = take_down()
    print(f"sandbox: {stopped} server{'' if stopped == 1 else 's'} stopped, data removed")
    return 0
