"""``orchestray health``: whether the node on this host serves; for the health check of a container."""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from api.cli.own_node import OwnNode
from services.config import ConfigurationError, load

__all__ = ["note_sources", "run"]

_SOURCES_FILE = "ORCHESTRAY_SOURCES_FILE"
"""The image sets it, because its health check cannot know the container's start line."""
_SECONDS = 2.0


def note_sources(sources: Iterable[Path]) -> None:
    if file := os.environ.get(_SOURCES_FILE):
        with contextlib.suppress(OSError):  # the health check reports it
            Path(file).write_text(json.dumps([str(one.absolute()) for one in sources]))


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray health", description="Check that the local node serves."
    )
    parser.add_argument("--config", action="append", metavar="FILE", help="its configuration")
    parser.add_argument("--ready", action="store_true", help="also require that it knows a leader")
    given = parser.parse_args(words)
    try:
        noted = os.environ.get(_SOURCES_FILE)
        files = given.config or (json.loads(Path(noted).read_text()) if noted else None)
        node = OwnNode(load(files and [Path(file) for file in files]).settings)
        print(node.get("health/ready" if given.ready else "health/live", _SECONDS)["status"])
    except (ConfigurationError, OSError, ValueError, http.client.HTTPException) as error:
        print(f"orchestray: the node is not healthy: {error}", file=sys.stderr)
        return 1
    return 0
