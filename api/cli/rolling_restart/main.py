"""Parses the options of a rolling restart, runs it, and says where things stand if it stops."""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import sys
from collections.abc import Sequence
from datetime import UTC, datetime

from api.cli.client.options import ClientError, parse
from api.cli.client.profile import environment_with_profile
from api.cli.rolling_restart.cluster import ClusterApi, say
from api.cli.rolling_restart.command import RestartCommand
from api.cli.rolling_restart.decisions import EMPTY_MEMORY_TABLES
from api.cli.rolling_restart.job import RollingRestart
from services.registrations.durations import InvalidDurationError, parse_duration_seconds

_EXAMPLE = "orchestray rolling-restart shop --command 'ssh {host} sudo systemctl restart mysql'"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="orchestray rolling-restart",
        description="Restart each replica in turn, take over, and restart the old master.",
        epilog=f"Example: {_EXAMPLE}",
    )
    parser.add_argument(
        "cluster", metavar="CLUSTER", help="its alias, or the host:port of one of its servers"
    )
    parser.add_argument(
        "--command",
        required=True,
        help="shell command that restarts or upgrades one server; {host} and {port} stand for its address",
    )
    parser.add_argument("--switch-back", action="store_true", help="end with the original master")
    parser.add_argument(
        EMPTY_MEMORY_TABLES, action="store_true", help="accept that each restart empties the MEMORY tables"
    )
    parser.add_argument(
        "--timeout",
        type=_seconds,
        default="30m",
        metavar="DURATION",
        help="limit for each wait, such as 90s or 2h (default: 30m)",
    )
    parser.add_argument("--since", type=_utc, metavar="TIME", help="skip the servers that have started since")
    parser.add_argument("--dry-run", action="store_true", help="print the plan, and change nothing")
    parser.add_argument("-U", "--api", metavar="URL", help="endpoints (default: ORCHESTRATOR_API)")
    parser.add_argument("-b", "--auth", metavar="USER:PASSWORD", help="login")
    parser.add_argument("-e", "--headers-auth", metavar="NAME:VALUE", help="one HTTP header")
    return parser


def _seconds(text: str) -> int:
    try:
        seconds = parse_duration_seconds(f"{text}s" if text.isdecimal() else text)
    except InvalidDurationError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if seconds <= 0:
        raise argparse.ArgumentTypeError("it must be at least 1s")
    return seconds


def _utc(text: str) -> str:
    """Convert an ISO time to UTC. One without a zone is local."""
    try:
        moment = datetime.fromisoformat(text.replace("Z", "+00:00"))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as 2026-11-22T20:46:24Z") from None
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def run(words: Sequence[str]) -> int:
    """Return 0 once every server is done, 1 after a refusal or a stop, and 2 for a usage error."""
    arguments = _parser().parse_args(words)
    given = {"-U": arguments.api, "-b": arguments.auth, "-e": arguments.headers_auth}
    connection = [word for option, value in given.items() if value for word in (option, value)]
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores SIGHUP
            signal.signal(number, signal.default_int_handler)
    try:
        options = parse(connection, environment_with_profile(os.environ))
        job = RollingRestart(
            ClusterApi(options, arguments.cluster, arguments.since or ""),
            RestartCommand(arguments.command),
            timeout=arguments.timeout,
            switches_back=arguments.switch_back,
            empties_tables=arguments.empty_memory_tables,
        )
        job.prepare()
    except (ClientError, KeyboardInterrupt) as error:
        say(f"orchestray: nothing was done: {str(error) or 'interrupted'}", sys.stderr)
        return 1
    if arguments.dry_run:
        return 0
    try:
        job.run()
    except (ClientError, KeyboardInterrupt) as error:
        say(f"orchestray: the rolling restart has stopped: {str(error) or 'interrupted'}", sys.stderr)
        for line in job.standing():
            say(f"  {line}", sys.stderr)
        say(f"Once `orchestray show {shlex.quote(job.name)}` prints OK, continue with:", sys.stderr)
        say(f"  {_resuming_command(arguments, job)}", sys.stderr)
        return 1
    return 0


def _resuming_command(arguments: argparse.Namespace, job: RollingRestart) -> str:
    """Leave out the login, and a URL that holds one."""
    words = ["orchestray", "rolling-restart", job.name, "--command", arguments.command, "--since", job.since]
    if arguments.empty_memory_tables:
        words.append(EMPTY_MEMORY_TABLES)
    if arguments.switch_back:
        words.append("--switch-back")
    words += ["--timeout", f"{arguments.timeout}s"]
    return shlex.join([*words, *(["-U", arguments.api] if "@" not in (arguments.api or "@") else [])])
