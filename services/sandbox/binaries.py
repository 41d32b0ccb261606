"""Finds the server program to run: the machine's own, an unpacked one, or (MySQL) one that is fetched now."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from services.sandbox.conda_forge import install_mysql
from services.sandbox.errors import BinaryNotFoundError
from services.sandbox.flavours import MARIADB, MYSQL, Flavour, mysql_flavour
from services.sandbox.processes import Child, spawn

__all__ = ["Mysqld", "cache_directory", "find_mariadbd", "find_mysqld"]

_SYSTEM_FOLDERS = ("/usr/sbin", "/usr/local/sbin", "/usr/local/mysql/bin")  # not on every user's PATH
_VERSION_SECONDS = 30
_FETCH_SECONDS = 2000  # more than the installer allows itself
_INSTALLER = Path(__file__).with_name("install-mysql")
_FROM_CONDA_FORGE = "9"
_MYSQL_REMEDY = "install a mysqld and put it on PATH"
_MARIADB_REMEDY = "install a mariadbd and put it on PATH (on Debian: apt-get install mariadb-server-core)"


@dataclass(frozen=True, slots=True)
class Mysqld:
    """A server program of either flavour, and the settings without which it does not find its own files.

    ``system_tables``: the SQL with which MariaDB fills an empty data directory; MySQL needs none.
    """

    path: Path
    version: str
    settings: dict[str, str] = field(default_factory=dict)
    flavour: Flavour = MYSQL
    system_tables: tuple[Path, ...] = ()

    @property
    def identity(self) -> str:
        """Equal for equal programs."""
        return f"{self.path.resolve()} {self.version}"

    def run(
        self, arguments: Sequence[str], *, folder: Path, timeout_seconds: float, script: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run it to its end on files in ``folder``, with ``script`` as its input.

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
        """Start it on files in ``directory``."""
        return spawn(
            [str(self.path), *arguments], log=log, directory=directory, die_with_parent=die_with_parent
        )


def cache_directory() -> Path:
    """The folder for files that can be made again (XDG base directory specification)."""
    base = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    return Path(base) / "orchestray"


def find_mysqld(version: str = "") -> Mysqld:
    """MySQL 8.4 or newer, or of a ``version`` such as 8.0: on PATH, in the cache, or fetched into the cache.

    Fetching needs a network and takes a minute. Raises BinaryNotFoundError, which names each place that was
    searched, what was wrong there, and the remedy.
    """
    if not re.fullmatch(r"(\d+(\.\d+){0,2})?", version):
        raise BinaryNotFoundError(f"{version!r} is no version: give one such as 5.7, 8.0.19 or 9")
    unpacked = cache_directory() / "mysql" / "mysqld"
    found, refused = _first([*_on_path("mysqld"), *([unpacked] if unpacked.exists() else [])], MYSQL, version)
    if found:
        return found
    refused, series = refused or ["none is on PATH"], version or _FROM_CONDA_FORGE
    prefix = cache_directory() / f"mysql-{series}"
    if not version and not prefix.exists():
        if isinstance(fetched := _fetch(unpacked.parent), Mysqld):
            return fetched
        refused.append(fetched)
    try:
        fetched = _examine(install_mysql(series, prefix), MYSQL, version)
    except BinaryNotFoundError as error:
        fetched = str(error)
    if isinstance(fetched, Mysqld):
        return fetched
    raise BinaryNotFoundError(
        f"no MySQL server to run: {'; '.join((*refused, fetched))}. Remedy: {_MYSQL_REMEDY}"
    )


def find_mariadbd(version: str = "") -> Mysqld:
    """MariaDB 10.5 or newer on PATH; of a ``version`` also one that ``scripts/install-mariadb`` has unpacked.

    Raises BinaryNotFoundError as ``find_mysqld`` does.
    """
    unpacked = cache_directory() / f"mariadb-{version}" / "bin" / "mariadbd"
    places = [*_on_path("mariadbd"), *_on_path("mysqld"), *([unpacked] if unpacked.exists() else [])]
    found, refused = _first(places, MARIADB, version)
    if found:
        return found
    refused = refused or ["none is on PATH"]
    raise BinaryNotFoundError(f"no MariaDB server to run: {'; '.join(refused)}. Remedy: {_MARIADB_REMEDY}")


def _on_path(name: str) -> list[Path]:
    folders = os.pathsep.join((os.environ.get("PATH", ""), *_SYSTEM_FOLDERS))
    found = shutil.which(name, path=folders)
    return [Path(found)] if found else []


def _first(candidates: Iterable[Path], flavour: Flavour, version: str) -> tuple[Mysqld | None, list[str]]:
    """The first that can be used, or what is wrong with each."""
    refused: list[str] = []
    for candidate in candidates:
        found = _examine(candidate, flavour, version)
        if isinstance(found, Mysqld):
            return found, []
        refused.append(found)
    return None, refused


def _examine(path: Path, flavour: Flavour, wanted: str = "") -> Mysqld | str:
    """The program, or why it cannot be used."""
    try:
        answer = subprocess.run(
            [path, "--no-defaults", "--version"],
            check=False,
            capture_output=True,
            text=True,
            timeout=_VERSION_SECONDS,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{path} cannot be run ({error})"
    actual = MARIADB if "mariadb" in answer.stdout.lower() else MYSQL
    match = re.search(r"Ver (\d+)\.(\d+)(\.[\w.-]+)?", answer.stdout)
    if answer.returncode != 0 or match is None:
        return f"{path} does not print its version ({(answer.stderr or answer.stdout).strip()[:200]})"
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
        _mariadbd(path, version) if actual is MARIADB else Mysqld(path, version, _settings_of(path), actual)
    )


def _mariadbd(path: Path, version: str) -> Mysqld | str:
    """With the folder above its own as ``basedir``: a distribution's package or an unpacked archive alike."""
    basedir = path.resolve().parent.parent
    for share in (basedir / "share" / "mysql", basedir / "share" / "mariadb", basedir / "share"):
        for prefix in ("mysql", "mariadb"):  # before and since 11.0
            names = ("system_tables", "performance_tables", "system_tables_data")
            tables = tuple(share / f"{prefix}_{name}.sql" for name in names)
            if all(file.exists() for file in tables):
                settings = {"basedir": str(basedir), "lc-messages-dir": str(share)}
                return Mysqld(path, version, settings, MARIADB, tables)
    return f"{path} lacks its system tables (mysql_system_tables.sql in {basedir / 'share'})"


def _settings_of(path: Path) -> dict[str, str]:
    """The paths of a server that was compiled for other ones: from conda-forge, or from ``install-mysql``."""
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
    return _examine(target / "mysqld", MYSQL)
