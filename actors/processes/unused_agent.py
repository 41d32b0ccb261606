"""Stands for an agent of Ray that ``serve`` does not need: a raylet starts two, and ends if one of them does.

Ray's own have 130 MiB and take 1.5 s of processor time. One serves the dashboard, the other prepares the
packages of jobs that want some; ours want none. A raylet waits for the files with their ports: -1 says that
there is none. Run with the options that the agent would get; ends with the raylet.
"""

from __future__ import annotations

import os
import sys
import time

__all__ = ["main"]

_PORTS = (
    "dashboard_agent_listen_port",
    "metrics_agent_port",
    "metrics_export_port",
    "runtime_env_agent_port",
)


def main() -> None:
    raylet = os.getppid()
    options = dict(word.removeprefix("--").split("=", 1) for word in sys.argv[1:] if "=" in word)
    for name in _PORTS:
        path = f"{options['session-dir']}/{name}_{options['node-id']}"
        with open(f"{path}.{os.getpid()}", "w") as file:
            file.write("-1")
        os.replace(f"{path}.{os.getpid()}", path)
    while os.getppid() == raylet:
        time.sleep(1)


if __name__ == "__main__":
    main()
