"""A hook that trims ``ray start``, enabled with ``RAY_START_HOOK=orchestray.lighten_ray_start``.

A killed head node is back in service only when its actors are running. Other processes compete with them for
CPU time during startup, so the hook omits those processes or lowers their priority. It uses private
interfaces of Ray, whose minor version is therefore pinned.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Any

from actors.processes import dashboard, launch
from actors.processes.launch import WORKER_VARIABLE

_NICENESS = 10
_AGENT_OPTION = "--runtime_env_agent_command="


def lighten(parameters: Any, head: bool) -> None:
    """Adjust Ray's ``RayParams``. Ray calls this hook before it starts any process.

    The Ray client server is disabled: it is unused, takes 1.5 s of CPU time to start, and ``ray start`` has
    no option to omit it. The dashboard and its dozen processes run at a lower priority.
    """
    # Ray's default, localhost:3000, is orchestray's API.
    os.environ.setdefault("RAY_GRAFANA_HOST", "DISABLED")
    _prevent_outside_contact(parameters)
    _fork_workers(parameters)
    if head:
        _trim_head_processes(parameters)


def _trim_head_processes(parameters: Any) -> None:
    from ray._private import services

    parameters.ray_client_server_port = None
    start = services.start_api_server

    def start_at_low_priority(*arguments: Any, **named: Any) -> Any:
        url, started = start(*arguments, **named)
        if started is not None:
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, started.process.pid, _NICENESS)
        return url, started

    services.start_api_server = start_at_low_priority


def _prevent_outside_contact(parameters: Any) -> None:
    """Prevent Ray's processes from contacting addresses that were not configured."""
    from ray._private import ray_constants, services

    # On a host with a TPU, Ray would query the cloud metadata service.
    parameters.resources = {"TPU": 0, **(parameters.resources or {})}
    # `ray start` and an agent would look up the route to a public DNS server to name the host in messages.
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
    """Make Ray fork its workers from a process with all modules preloaded (see `actors.processes`)."""
    import ray

    default_worker = Path(ray.__file__).parent / "_private" / "workers" / "default_worker.py"
    parameters.worker_path = launch.__file__
    os.environ[WORKER_VARIABLE] = str(default_worker)  # the raylet and its children inherit it
