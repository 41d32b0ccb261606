"""Finds the hooks whose program this host lacks, which would otherwise show only in a failover."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator

from services.config import Settings
from services.config.hook_commands import HOOK_KEYS
from services.config.settings import values_in_use

_PROGRAM = re.compile(r"\s*(/[\w./+-]+|\w[\w.+-]*)(\s|$)")
"""A command that begins in any other way, as with a variable or a relative path, is left to the shell."""
_SECONDS = 10.0


def missing_hooks(settings: Settings) -> Iterator[str]:
    for key in HOOK_KEYS:
        commands = (command for hooks in values_in_use(settings, key) for command in hooks)
        for program in sorted({match[1] for match in map(_PROGRAM.match, commands) if match}):
            if not _can_run(program):
                yield f"{key}: {program} is missing on this host, or not executable: install it on every node"


def _can_run(program: str) -> bool:
    test = 'case $0 in /*) test -f "$0" -a -x "$0" ;; *) command -v "$0" ;; esac'
    done = subprocess.run(
        ["/bin/sh", "-c", test, program], capture_output=True, timeout=_SECONDS, check=False
    )
    return not done.returncode
