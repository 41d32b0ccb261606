"""Finds a server binary: on the system, in the cache, or (for MySQL only) by downloading it."""

from __future__ import annotations

import fcntl
import importlib.util
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from services.sandbox.errors import BinaryNotFoundError
from services.sandbox.flavours import MARIADB, MYSQL, Flavour, mysql_flavour
from services.sandbox.processes import Child, spawn

_SYSTEM_FOLDERS = ("/usr/sbin", "/usr/local/sbin", "/usr/local/mysql/bin")  # not on every user's PATH
_VERSION_SECONDS = 30
_FETCH_SECONDS = 2000  # longer than the installer's own timeout
_INSTALLER = Path(__file__).with_name("install-mysql")
_DEFAULT_CONDA_SERIES = "9"
_MYSQL_REMEDY = "install a mysqld and put it on PATH"
_MARIADB_REMEDY = "install a mariadbd and put it on PATH (on Debian: apt-get install mariadb-server-core)"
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


@dataclass(frozen=True, slots=True)
class Mysqld:
    """A MySQL or MariaDB server binary, with the settings that it needs to find its own files.

    ``system_tables`` are the SQL files that initialise a MariaDB data directory. MySQL needs none.
    """

    path: Path
    version: str
    settings: dict[str, str] = field(default_factory=dict)
    flavour: Flavour = MYSQL
    system_tables: tuple[Path, ...] = ()

    @property
    def identity(self) -> str:
        """A string that identifies the binary by its path and version."""
        return f"{self.path.resolve()} {self.version}"

    def run(
        self, arguments: Sequence[str], *, folder: Path, timeout_seconds: float, script: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run the binary to completion on the files in ``folder``, with ``script`` as standard input.

        Raises OSError or subprocess.TimeoutExpired.
        """
        return subprocess.run(
            [self.path, *arguments],
            check=False,
            capture_output=True,
            text=True,
            timeout=timeout_seconds,
            input=script,
        )

    def spawn(self, arguments: Sequence[str], *, log: Path, directory: Path, die_with_parent: bool) -> Child:
        return spawn(
            [str(self.path), *arguments], log=log, directory=directory, die_with_parent=die_with_parent
        )


def cache_directory() -> Path:
    """Return orchestray's cache directory, following the XDG base directory specification."""
    base = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    return Path(base) / "orchestray"


def find_mysqld(version: str = "") -> Mysqld:
    """Find MySQL 8.4 or newer, or a given ``version`` such as 8.0, on PATH or in the cache, or download it.

    A download needs network access and takes about a minute. Raises BinaryNotFoundError, which lists each
    location that was searched, why it was rejected, and the fix.
    """
    if not re.fullmatch(r"(\d+(\.\d+){0,2})?", version):
        raise BinaryNotFoundError(f"{version!r} is not a valid version: use one such as 5.7, 8.0.19 or 9")
    unpacked = cache_directory() / "mysql" / "mysqld"
    found, refused = _first_usable(
        [*_on_path("mysqld"), *([unpacked] if unpacked.exists() else [])], MYSQL, version
    )
    if found:
        return found
    refused, series = refused or ["none found on PATH"], version or _DEFAULT_CONDA_SERIES
    prefix = cache_directory() / f"mysql-{series}"
    if not version and not prefix.exists():
        if isinstance(fetched := _fetch(unpacked.parent), Mysqld):
            return fetched
        refused.append(fetched)
    try:
        fetched = _inspect_binary(install_mysql(series, prefix), MYSQL, version)
    except BinaryNotFoundError as error:
        fetched = str(error)
    if isinstance(fetched, Mysqld):
        return fetched
    raise BinaryNotFoundError(
        f"no usable MySQL server binary: {'; '.join((*refused, fetched))}. Remedy: {_MYSQL_REMEDY}"
    )


def find_mariadbd(version: str = "") -> Mysqld:
    """Find MariaDB 10.5 or newer on PATH, or a given ``version`` unpacked by ``scripts/install-mariadb``.

    Raises BinaryNotFoundError as ``find_mysqld`` does.
    """
    unpacked = cache_directory() / f"mariadb-{version}" / "bin" / "mariadbd"
    places = [*_on_path("mariadbd"), *_on_path("mysqld"), *([unpacked] if unpacked.exists() else [])]
    found, refused = _first_usable(places, MARIADB, version)
    if found:
        return found
    refused = refused or ["none found on PATH"]
    raise BinaryNotFoundError(f"no usable MariaDB binary: {'; '.join(refused)}. Remedy: {_MARIADB_REMEDY}")


def _on_path(name: str) -> list[Path]:
    folders = os.pathsep.join((os.environ.get("PATH", ""), *_SYSTEM_FOLDERS))
    found = shutil.which(name, path=folders)
    return [Path(found)] if found else []


def _first_usable(
    candidates: Iterable[Path], flavour: Flavour, version: str
) -> tuple[Mysqld | None, list[str]]:
    """Return the first usable binary, or None and the reason why each candidate was rejected."""
    refused: list[str] = []
    for candidate in candidates:
        found = _inspect_binary(candidate, flavour, version)
        if isinstance(found, Mysqld):
            return found, []
        refused.append(found)
    return None, refused


def _inspect_binary(path: Path, flavour: Flavour, wanted: str = "") -> Mysqld | str:
    """Check a binary's flavour and version. Return the binary, or the reason why it is unusable."""
    try:
        result = subprocess.run(
            [path, "--no-defaults", "--version"],
            check=False,
            capture_output=True,
            text=True,
            timeout=_VERSION_SECONDS,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{path} cannot be run ({error})"
    actual = MARIADB if "mariadb" in result.stdout.lower() else MYSQL
    match = re.search(r"Ver (\d+)\.(\d+)(\.[\w.-]+)?", result.stdout)
    if result.returncode != 0 or match is None:
        return f"{path} does not print its version ({(result.stderr or result.stdout).strip()[:200]})"
    if actual is not flavour:
        return f"{path} is {actual.title}"
    series, version = (int(match[1]), int(match[2])), match[0].removeprefix("Ver ")
    actual = actual if actual is MARIADB or not wanted else mysql_flavour(series)
    if wanted and not re.match(rf"{re.escape(wanted)}(?!\d)", version):
        return f"{path} is {flavour.title} {version}"
    if series < actual.minimum_version:
        oldest = ".".join(map(str, actual.minimum_version))
        return f"{path} is {flavour.title} {match[1]}.{match[2]}, older than {oldest}"
    return (
        _describe_mariadbd(path, version)
        if actual is MARIADB
        else Mysqld(path, version, _path_settings(path), actual)
    )


def _describe_mariadbd(path: Path, version: str) -> Mysqld | str:
    """Describe a MariaDB binary. ``basedir`` is the parent of its directory, in packages and tarballs."""
    basedir = path.resolve().parent.parent
    for share in (basedir / "share" / "mysql", basedir / "share" / "mariadb", basedir / "share"):
        for prefix in ("mysql", "mariadb"):  # the files were renamed in 11.0
            names = ("system_tables", "performance_tables", "system_tables_data")
            tables = tuple(share / f"{prefix}_{name}.sql" for name in names)
            if all(file.exists() for file in tables):
                settings = {"basedir": str(basedir), "lc-messages-dir": str(share)}
                return Mysqld(path, version, settings, MARIADB, tables)
    return f"{path} lacks its system tables (mysql_system_tables.sql in {basedir / 'share'})"


def _path_settings(path: Path) -> dict[str, str]:
    """Return the path settings for a relocated binary, installed from conda-forge or by ``install-mysql``."""
    prefix = path.resolve().parent.parent
    if (prefix / "conda-meta").is_dir():
        return {
            "lc-messages-dir": str(prefix / "share" / "mysql"),
            "plugin-dir": str(prefix / "lib" / "plugin"),
        }
    usr = path.resolve().parent / "root" / "usr"
    if not (usr / "sbin" / "mysqld").exists():
        return {}
    return {
        "basedir": str(usr),
        "lc-messages-dir": str(usr / "share" / "mysql"),
        "plugin-dir": str(usr / "lib" / "mysql" / "plugin"),
    }


def _fetch(target: Path) -> Mysqld | str:
    try:
        done = subprocess.run(
            [_INSTALLER, target], check=False, capture_output=True, text=True, timeout=_FETCH_SECONDS
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{_INSTALLER} did not finish ({error})"
    if done.returncode != 0:
        return f"{_INSTALLER} failed: {' / '.join(done.stderr.strip().splitlines()[-5:])}"
    return _inspect_binary(target / "mysqld", MYSQL)
