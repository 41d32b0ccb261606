"""What ``ray start`` of a head leaves out or puts last: ``RAY_START_HOOK=actors.ray_start.lighten``.

A head that was killed is back when its actors are, and all that starts beside them takes processors from
them.
"""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import Any

from actors.processes import dashboard, launch
from actors.processes.launch import WORKER_VARIABLE

__all__ = ["lighten"]

_NICENESS = 10
_AGENT_OPTION = "--runtime_env_agent_command="


def lighten(parameters: Any, head: bool) -> None:
    """Called by Ray with its ``RayParams``, before it starts anything.

    No server for Ray clients: nothing uses it, its start takes 1.5 s of a processor, and no option of
    ``ray start`` is without it. The dashboard and its dozen of processes come after all others.
    """
    try:
        _fork_workers(parameters)
        _prevent_outside_contact(parameters)
        if head:
            _lighten_head(parameters)
    except (ImportError, AttributeError) as error:
        print(f"orchestray: this version of Ray starts without its optimisations: {error}", file=sys.stderr)  # noqa: T201


def _lighten_head(parameters: Any) -> None:
    from ray._private import services

    parameters.ray_client_server_port = None
    start = services.start_api_server

    def start_behind(*arguments: Any, **named: Any) -> Any:
        url, started = start(*arguments, **named)
        if started is not None:
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, started.process.pid, _NICENESS)
        return url, started

    services.start_api_server = start_behind


def _prevent_outside_contact(parameters: Any) -> None:
    """Keep Ray's processes away from addresses that were not configured."""
    from ray._private import ray_constants, services

    # On a host with a TPU, Ray would ask the cloud's metadata service about it.
    parameters.resources = {"TPU": 0, **(parameters.resources or {})}
    # To name the host in messages, `ray start` and an agent would look up the route to a public DNS server.
    if parameters.node_ip_address:
        services.node_ip_address_from_perspective = lambda _=None: parameters.node_ip_address
    local_agent = f"{_AGENT_OPTION}/usr/bin/env {ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR}=0 "
    start = services.start_ray_process

    def start_wrapped(words: list[str], process_type: str, *arguments: Any, **named: Any) -> Any:
        # Ray starts this process even with --include-dashboard=false.
        if process_type == ray_constants.PROCESS_TYPE_DASHBOARD:
            script = [Path(word).name for word in words].index("dashboard.py")
            words = [*words[:script], dashboard.__file__, *words[script:]]
        words = [word.replace(_AGENT_OPTION, local_agent) for word in words]
        return start(words, process_type, *arguments, **named)

    services.start_ray_process = start_wrapped


def _fork_workers(parameters: Any) -> None:
    """Have worker processes started as forks of one that has imported everything: `actors.processes`."""
    import ray

    own = Path(ray.__file__).parent / "_private" / "workers" / "default_worker.py"
    if own.exists():
        os.environ[WORKER_VARIABLE] = str(own)  # the raylet and its children inherit it
        parameters.worker_path = str(Path(launch.__file__))
