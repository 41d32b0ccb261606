"""Creates an empty data directory once per server version, and copies this template for each server.

Initialising a data directory takes 2 to 4 seconds, whereas a copy takes 0.25 s. The template is sparse (44 MB
instead of 190 MB), because most of it is preallocated logs.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from services.sandbox.binaries import Mysqld, cache_directory
from services.sandbox.errors import ServerFailedError
from services.sandbox.flavours import MARIADB

_INITIALIZE_SECONDS = 120
_COPY_SECONDS = 120


def copy_template(mysqld: Mysqld, target: Path) -> None:
    """Create an empty data directory without a server UUID at ``target``, which must not exist.

    Raises ServerFailedError with the output of the server or of ``cp``.
    """
    _copy(_ensure_template(mysqld), target)
    (target / "auto.cnf").unlink(missing_ok=True)  # the server_uuid: two servers must not share it


def _ensure_template(mysqld: Mysqld) -> Path:
    """Return the template's path. The first process that needs it creates it, while the others wait."""
    digest = hashlib.sha256(mysqld.identity.encode()).hexdigest()[:12]
    folder = cache_directory() / "templates"
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError:  # the home directory is not writable
        folder = Path(tempfile.gettempdir()) / f"orchestray-templates-{os.getuid()}"
        folder.mkdir(mode=0o700, exist_ok=True)
    template = folder / f"{mysqld.flavour.name}-{mysqld.version}-{digest}"
    with (folder / f"{template.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not template.exists():
            _create_template(mysqld, template)
    return template


def _create_template(mysqld: Mysqld, template: Path) -> None:
    raw, partial = template.with_name(f"{template.name}.raw"), template.with_name(f"{template.name}.partial")
    for leftover in (raw, partial):
        shutil.rmtree(leftover, ignore_errors=True)
    try:
        if mysqld.flavour is MARIADB:
            _bootstrap(mysqld, raw)
        else:
            _initialize(mysqld, raw, ["--initialize-insecure"])
        _copy(raw, partial)
        partial.rename(template)
    finally:
        shutil.rmtree(raw, ignore_errors=True)
        shutil.rmtree(partial, ignore_errors=True)


def _bootstrap(mysqld: Mysqld, raw: Path) -> None:
    """Initialise MariaDB without mariadb-install-db, which needs a client. Root can use only the socket."""
    raw.mkdir(mode=0o700)
    settings = [
        f"--{name}={value}" for name, value in mysqld.flavour.settings.items() if name.startswith("innodb")
    ]
    script = "\n".join(
        [
            "CREATE DATABASE mysql;",
            "USE mysql;",
            "SET @auth_root_socket = NULL, @skip_auth_anonymous = 1;",
            *(file.read_text() for file in mysqld.system_tables),
            "DELETE FROM mysql.global_priv WHERE Host <> 'localhost' OR User = '';",
            "DELETE FROM mysql.proxies_priv WHERE Host <> 'localhost';\n",
        ]
    )
    _initialize(mysqld, raw, ["--bootstrap", "--max-allowed-packet=8M", *settings], script)


def _initialize(mysqld: Mysqld, raw: Path, options: list[str], script: str = "") -> None:
    arguments = [
        "--no-defaults",
        *(f"--{name}={value}" for name, value in mysqld.settings.items()),
        *(["--user=root"] if os.geteuid() == 0 else []),
        f"--datadir={raw}",
        *options,
    ]
    _run_checked(
        lambda: mysqld.run(arguments, folder=raw.parent, timeout_seconds=_INITIALIZE_SECONDS, script=script),
        "an empty data directory could not be created",
    )


def _copy(source: Path, target: Path) -> None:
    arguments = ["cp", "--archive", "--sparse=always", str(source), str(target)]
    _run_checked(
        lambda: subprocess.run(arguments, check=False, capture_output=True, text=True, timeout=_COPY_SECONDS),
        "a data directory could not be copied",
    )


def _run_checked(run: Callable[[], subprocess.CompletedProcess[str]], failure: str) -> None:
    try:
        done = run()
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ServerFailedError(f"{failure}: {error}") from error
    if done.returncode != 0:
        output = "\n".join(done.stderr.strip().splitlines()[-10:])
        raise ServerFailedError(f"{failure}: {done.args[0]} exited with code {done.returncode}\n{output}")
