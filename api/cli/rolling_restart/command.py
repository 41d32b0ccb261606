"""Runs the operator's command for one server, in this process and never on a node."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from api.cli.client.options import ClientError
from api.cli.rolling_restart.cluster import Server
from services.model.addresses import is_plain_host

_PLACEHOLDER = re.compile(r"(?<!\$)\{(host|port)\}")
_WATCH_SECONDS = 1.0
_EXIT_SECONDS = 5.0


class RestartCommand:
    def __init__(self, template: str) -> None:
        self._template = template

    def check(self, servers: Sequence[Server]) -> None:
        """Raise ClientError unless the command tells each of these servers from all others."""
        used = set(_PLACEHOLDER.findall(self._template))
        ports = [server.port for server in servers]
        if "host" not in used and ("port" not in used or len(set(ports)) < len(ports)):
            raise ClientError("--command needs {host}, or it would restart the same server each time")
        for server in (server for server in servers if server.action == "restart"):
            if server.shares_host and "port" not in used:
                raise ClientError(f"--command needs {{port}}, because {server.host} has several servers")
            if not is_plain_host(server.host):
                raise ClientError(f"the host name {server.host!r} is not safe to put into a shell command")

    def text_for(self, server: Server) -> str:
        values = {"host": server.host, "port": str(server.port)}
        return _PLACEHOLDER.sub(lambda match: values[match[1]], self._template)

    def run(self, server: Server, timeout: float, meanwhile: Callable[[], None]) -> None:
        """Run the command, and call ``meanwhile`` every second. Raises ClientError unless it succeeds."""
        # On a terminal, ssh and sudo may prompt. Elsewhere, ssh would consume the input of a calling script.
        is_interactive = sys.stdin is not None and sys.stdin.isatty()
        process = subprocess.Popen(
            ["/bin/sh", "-c", self.text_for(server)],
            stdin=None if is_interactive else subprocess.DEVNULL,
            start_new_session=not is_interactive,
        )
        deadline = time.monotonic() + timeout
        while process.poll() is None and time.monotonic() < deadline:
            with suppress(subprocess.TimeoutExpired):
                process.wait(_WATCH_SECONDS)
            meanwhile()
        if process.poll() is None:
            with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                (os.kill if is_interactive else os.killpg)(process.pid, signal.SIGTERM)
                process.wait(_EXIT_SECONDS)
            raise ClientError(
                f"the command for {server.name} was terminated after {timeout:g} s (--timeout); what it "
                "began on that host may still be running"
            )
        if process.returncode:
            raise ClientError(f"the command for {server.name} exited with status {process.returncode}")
