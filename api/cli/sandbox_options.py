"""The command-line options shared by ``serve --sandbox`` and ``sandbox up``."""

from __future__ import annotations

import argparse

from services.sandbox.containers import DEFAULT_IMAGE
from services.sandbox.topology import TopologySpec

_REPLICAS = 3
_OPTION_NAMES = ("replicas", "intermediate", "semi_sync", "self_healing", "server_version", "image")


def add_sandbox_options(parser: argparse._ActionsContainer) -> None:
    parser.add_argument("--replicas", type=int, metavar="N", help=f"number of replicas (default {_REPLICAS})")
    parser.add_argument(
        "--intermediate",
        action="store_true",
        default=None,
        help="add a replica of the last replica, making that an intermediate master",
    )
    parser.add_argument(
        "--semi-sync",
        action=argparse.BooleanOptionalAction,
        help="use lossless semi-sync with one acknowledgement (default: on, if there is a replica)",
    )
    parser.add_argument(
        "--self-healing",
        action="store_true",
        default=None,
        help="let orchestray manage semi-sync, and rejoin or rebuild a restarted master",
    )
    parser.add_argument(
        "--server-version",
        metavar="VERSION",
        help="server version, such as 5.7, 8.0 or 8.4; MySQL is downloaded",
    )
    parser.add_argument(
        "--image", metavar="IMAGE", help=f"Docker image with MySQL 8.4 or newer (default: {DEFAULT_IMAGE})"
    )


def passed_sandbox_options(arguments: argparse.Namespace) -> list[str]:
    return [f"--{name.replace('_', '-')}" for name in _OPTION_NAMES if getattr(arguments, name) is not None]


def sandbox_spec(arguments: argparse.Namespace) -> TopologySpec:
    """Build the topology specification from the options. Raises SandboxError if it cannot be set up."""
    replicas = _REPLICAS if arguments.replicas is None else arguments.replicas
    semi_sync = replicas > 0 if arguments.semi_sync is None else arguments.semi_sync
    return TopologySpec(
        replicas=replicas,
        below_last=int(bool(arguments.intermediate)),
        semi_sync="lossless" if semi_sync and not arguments.self_healing else None,
        self_healing=bool(arguments.self_healing),
    )


def sandbox_image(arguments: argparse.Namespace) -> str:
    return arguments.image or DEFAULT_IMAGE
