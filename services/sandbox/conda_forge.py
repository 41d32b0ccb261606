"""Installs MySQL from conda-forge into a directory. This works on any Linux distribution, without root."""

from __future__ import annotations

import fcntl
import importlib.util
import shutil
import subprocess
import sys
from pathlib import Path

from services.sandbox.errors import BinaryNotFoundError

__all__ = ["install_mysql"]

_INSTALL_SECONDS = 900
_COMPLETE = ".complete"
_TESTED_VERSIONS = {"5.7": "5.7.20", "8.0": "8.0.33", "8.4": "8.4.2"}
_RATTLER_SCRIPT = """
import asyncio, sys
from rattler import VirtualPackage, install, solve
async def main(prefix, *packages):
    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)
asyncio.run(main(*sys.argv[1:]))
"""


def install_mysql(version: str, prefix: Path) -> Path:
    """Install MySQL unless it is already there, and return the path of mysqld. Raises BinaryNotFoundError."""
    try:
        if not (prefix / _COMPLETE).exists():
            prefix.parent.mkdir(parents=True, exist_ok=True)
            with prefix.with_name(f".{prefix.name}.lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # the wait is bounded by the lock holder's timeout
                if not (prefix / _COMPLETE).exists():
                    _install(version, prefix)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BinaryNotFoundError(f"MySQL {version} could not be installed in {prefix}: {error}") from None
    return prefix / "bin" / "mysqld"


def _install(version: str, prefix: Path) -> None:
    """Install directly into ``prefix``. The files cannot be moved, because conda embeds the path in them."""
    names = ("mysql",) if version.startswith("5") else ("mysql-server", "mysql-client")
    command = [
        *_install_command(prefix),
        *(f"{name}={_TESTED_VERSIONS.get(version, version)}" for name in names),
    ]
    shutil.rmtree(prefix, ignore_errors=True)
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=_INSTALL_SECONDS)
    if done.returncode != 0:
        shutil.rmtree(prefix, ignore_errors=True)
        output = " / ".join(line.strip() for line in done.stderr.strip().splitlines()[-4:])
        raise BinaryNotFoundError(f"MySQL {version} could not be fetched from conda-forge: {output}")
    (prefix / _COMPLETE).touch()


def _install_command(prefix: Path) -> list[str]:
    """Return the install command. A system conda tool is preferred, because it knows the local mirrors."""
    program = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
    if program is not None:
        return [program, "create", "-q", "-y", "-p", str(prefix), "--override-channels", "-c", "conda-forge"]
    if importlib.util.find_spec("rattler") is None:
        raise BinaryNotFoundError(
            "fetching MySQL from conda-forge needs micromamba, or: pip install py-rattler"
        )
    return [sys.executable, "-c", _RATTLER_SCRIPT, str(prefix)]
