"""``orchestray health``: checks that the local node is up. It is meant for container health checks."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from api.cli.own_node import ask_own_node
from services.config import ConfigurationError, load

_SOURCES_FILE = "ORCHESTRAY_SOURCES_FILE"
"""The container image sets this variable, because its health check cannot see the node's command line."""
_TIMEOUT_SECONDS = 2.0


def record_config_sources(sources: Iterable[Path]) -> None:
    if file := os.environ.get(_SOURCES_FILE):
        with contextlib.suppress(OSError):  # the health check will report the missing file
            Path(file).write_text(json.dumps([str(source.absolute()) for source in sources]))


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="orchestray health", description="Check that the local node is up.")
    parser.add_argument("--config", action="append", metavar="FILE", help="the node's configuration file")
    parser.add_argument("--ready", action="store_true", help="also require that the node knows a leader")
    args = parser.parse_args(words)
    try:
        sources_file = os.environ.get(_SOURCES_FILE)
        files = args.config or (json.loads(Path(sources_file).read_text()) if sources_file else None)
        settings = load(files and [Path(file) for file in files]).settings
        print(
            ask_own_node(settings, "health/ready" if args.ready else "health/live", _TIMEOUT_SECONDS)[
                "status"
            ]
        )
    except (ConfigurationError, OSError, ValueError) as error:
        print(f"orchestray: the node is not healthy: {error}", file=sys.stderr)
        return 1
    return 0
