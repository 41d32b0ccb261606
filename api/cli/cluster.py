"""``orchestray up|down|status|reload``: manages a node's actors in an existing Ray cluster."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from services.config import ConfigurationError
from services.host.files import is_file
from services.model.request_errors import NOT_RELOADED, NodeError, RefusedError

_CONNECT_SECONDS = 10.0
_READY_AFTER_RESTART_SECONDS = 150.0
"""Allows for a Ray head restarting on a busy host. If ``up`` times out, systemd restarts the head again."""


def run(argv: Sequence[str]) -> int:
    """Run a subcommand. Return 0 on success, 1 on failure (reason on stderr), or 2 for a usage error."""
    try:
        arguments = _parser().parse_args(argv)
    except SystemExit as stop:  # argparse has printed the reason
        return int(stop.code or 0)
    # Ray reads this variable only once, on import. A cluster without authentication rejects a token.
    accepts_no_token = getattr(arguments, "without_token", False)
    mode = os.environ.setdefault(
        "RAY_AUTH_MODE", "token" if _has_token() and not accepts_no_token else "disabled"
    )
    from actors import node

    address = arguments.ray_address
    if not _await_ray(address, getattr(arguments, "wait", 0)):
        return _fail(
            f"no Ray cluster at {address}: start one with `ray start --head`, or correct --ray-address"
        )
    try:
        with _without_output():
            node.connect(address)
    except Exception as error:  # Ray's types depend on its version
        return _fail(_connect_error(address, error, arguments.command))
    if arguments.command == "up" and mode.lower() != "token" and not accepts_no_token:
        return _fail(_no_token_error(address))
    try:
        return _run_subcommand(arguments)
    except (ConfigurationError, NodeError, node.NodeNotReadyError) as error:
        return _fail(str(error))


def _run_subcommand(arguments: argparse.Namespace) -> int:
    from actors import node

    if arguments.command == "up":
        files = tuple(arguments.config or _default_files())
        timeouts = {"ready_seconds": _READY_AFTER_RESTART_SECONDS} if arguments.wait else {}
        for imported in asyncio.run(node.up(files, strict=arguments.strict_config, **timeouts)):
            print(f"store: {imported}")
    elif arguments.command == "down":
        asyncio.run(node.down())
    elif arguments.command == "reload":
        try:
            keys = asyncio.run(node.reload())
        except RefusedError as error:
            return _fail(f"{NOT_RELOADED}: {error}")
        print("configuration reloaded" + (f"; restart required for: {', '.join(keys)}" if keys else ""))
    else:
        states = asyncio.run(node.status())
        for state in states:
            print(f"{state.name}: {state.state or 'healthy'}")
        return 1 if any(state.state for state in states) else 0
    return 0


def _has_token() -> bool:
    in_environment = os.environ.get("RAY_AUTH_TOKEN") or os.environ.get("RAY_AUTH_TOKEN_PATH")
    return bool(in_environment) or os.access(Path.home() / ".ray" / "auth_token", os.R_OK)


@contextlib.contextmanager
def _without_output() -> Iterator[None]:
    """Hide the line that Ray's native code prints for each failed attempt to connect."""
    sys.stdout.flush()
    saved = os.dup(1)
    try:
        with Path(os.devnull).open("wb") as sink:
            os.dup2(sink.fileno(), 1)
        yield
    finally:
        os.dup2(saved, 1)
        os.close(saved)


def _no_token_error(address: str) -> str:
    return (
        f"Ray at {address} has no token, so any client that reaches it could read the MySQL passwords: run "
        "`ray get-auth-token --generate`, copy ~/.ray/auth_token to each host, and restart Ray with "
        "RAY_AUTH_MODE=token. To accept the risk, add --without-token"
    )


def _connect_error(address: str, error: Exception, command: str) -> str:
    reason = " ".join(str(error if str(error) else error.__context__ or type(error).__name__).split())
    if "cluster has token authentication disabled" in f"{reason} {error.__context__}" and _has_token():
        if command == "up":
            return _no_token_error(address)
        return f"Ray at {address} has no token, and rejects this one: set RAY_AUTH_MODE=disabled"
    if "token" in f"{reason} {error.__context__}".lower():
        return (
            f"Ray at {address} requires its token: set RAY_AUTH_TOKEN to the output of `ray get-auth-token`"
        )
    return (
        f"cannot use Ray at {address} ({reason}): run this on the head, in the Python environment of its Ray"
    )


def _await_ray(address: str, seconds: float) -> bool:
    """Return whether Ray's port accepts a connection in time. An address without a port is left to Ray."""
    host, _, port = address.rpartition(":")
    deadline = time.monotonic() + max(seconds, _CONNECT_SECONDS)
    while port.isdigit():
        with contextlib.suppress(OSError, OverflowError):
            socket.create_connection((host.strip("[]"), int(port)), timeout=1.0).close()
            break
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def _fail(text: str) -> int:
    print(f"orchestray: {text}", file=sys.stderr)
    return 1


def _default_files() -> list[str]:
    from services.config import DEFAULT_LOCATIONS

    files = [str(path) for path in DEFAULT_LOCATIONS if is_file(path)]
    if not files:
        raise ConfigurationError(["no configuration file found: specify one with --config FILE"])
    return files


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="orchestray", description="Run orchestray's actors in a running Ray cluster."
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="up|down|status|reload")
    for name, text in (
        ("up", "on the Ray head: start the actors, or adopt running ones, and wait until they are ready"),
        ("down", "stop the actors and release the lease"),
        ("status", "show the state of the actors; exit status 1 if any is unhealthy"),
        ("reload", "reload the configuration; if it is invalid, nothing changes"),
    ):
        command = commands.add_parser(name, help=text)
        command.add_argument(
            "--ray-address", required=True, metavar="HOST:PORT", help="address of the Ray head"
        )
        if name == "up":
            command.add_argument("--config", action="append", metavar="FILE", help="configuration file")
            command.add_argument(
                "--wait",
                type=float,
                default=0,
                metavar="SECONDS",
                help="how long to wait for a Ray head that is still starting",
            )
            command.add_argument("--strict-config", action="store_true", help="treat unknown keys as errors")
            command.add_argument(
                "--without-token",
                action="store_true",
                help="accept a Ray without authentication, whose clients can read the MySQL passwords",
            )
    return parser
