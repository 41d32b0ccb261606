"""A stub for the two Ray agents, which ``serve`` does not need. A raylet exits if either agent exits.

The real agents use 130 MiB and 1.5 s of CPU time. One serves the dashboard, and the other installs packages
for jobs, which orchestray does not use. The raylet waits for the agents' port files, so the stub writes -1
(no port) to each. It accepts the agent's options and exits with the raylet.
"""

from __future__ import annotations

import os
import sys
import time

_PORTS = (
    "dashboard_agent_listen_port",
    "metrics_agent_port",
    "metrics_export_port",
    "runtime_env_agent_port",
)


def main() -> None:
    raylet = int(os.environ["RAY_RAYLET_PID"])  # the parent is another process if it has already died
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
