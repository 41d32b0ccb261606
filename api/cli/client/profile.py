"""Reads ``/etc/profile.d/orchestrator-client.sh``, which orchestrator-client sources at startup.

The profile is a shell script, so bash evaluates it. Only the variables that the client supports are used.
"""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from pathlib import Path

from api.cli.client.options import ClientError

PROFILE = Path("/etc/profile.d/orchestrator-client.sh")
_SECONDS = 5.0
_VARIABLES = (
    "ORCHESTRATOR_API",
    "ORCHESTRATOR_INSTANCE",
    "ORCHESTRATOR_AUTH_USER",
    "ORCHESTRATOR_AUTH_PASSWORD",
    "ORCHESTRATOR_AUTH_USER_HEADER",
)
_SCRIPT = '. "$0" >&2 </dev/null; printf "%s\\0" ' + " ".join(f'"${{{name}-}}"' for name in _VARIABLES)


def environment_with_profile(environment: Mapping[str, str], profile: Path = PROFILE) -> Mapping[str, str]:
    """Return ``environment`` plus the profile's variables. Raises ClientError if it hangs or exits."""
    if not profile.is_file():
        return environment
    try:
        done = subprocess.run(
            ["bash", "-c", _SCRIPT, str(profile)],
            env=dict(environment),
            stdout=subprocess.PIPE,
            timeout=_SECONDS,
            check=False,
        )
    except FileNotFoundError:  # without a shell the profile has no effect
        return environment
    except subprocess.TimeoutExpired:
        raise ClientError(f"{profile} did not finish within {_SECONDS:g} s: fix or remove it") from None
    values = done.stdout.decode("utf-8", "surrogateescape").split("\0")[:-1]
    if len(values) != len(_VARIABLES):  # the profile exited the shell
        raise ClientError(
            f"{profile} exited with status {done.returncode} instead of setting variables: fix it"
        )
    return {**environment, **dict(zip(_VARIABLES, values, strict=True))}
