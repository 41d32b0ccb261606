"""The startup parameters shared by a node's actors, and the active configuration.

Actors read copies of the configuration files in the node directory. A restarted actor therefore gets the same
settings as the others, even if the original files have changed. A reload takes effect by atomically
installing a new set of copies.

    <node directory>/configuration/0/000.json …, sources, found    the configuration at node startup
    <node directory>/configuration/7/…                             the highest number is active
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import socket
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from services.config import (
    ConfigurationError,
    LoadedConfiguration,
    Settings,
    changed_keys,
    load,
    needs_restart,
)
from services.config.credentials import Credentials, read_credentials
from services.config.ownership import refuse_foreign_file
from services.config.raft_rules import lacks_credentials
from services.host.clock import boot_id
from services.host.files import replace_file

_FOLDER = "configuration"
_SOURCES = "sources"
_DERIVED_DEFAULTS = "found"  # defaults that were derived at load time for keys that the files do not set


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """The constructor argument of the head's actors. It has no secrets; each actor reads the files itself."""

    directory: str  # absolute path of the node directory
    working_directory: str  # base for relative paths in the configuration
    strict: bool = False
    node_id: str = ""  # identity in the election: host name, node directory and boot id
    token: str = ""  # 64 hex digits that identify this start of the node
    hostname: str = ""

    @classmethod
    def make(cls, directory: Path, strict: bool) -> NodeSpec:
        """Create the spec for a new node. Relative paths are resolved against the current directory."""
        hostname = socket.gethostname()
        return cls(
            directory=str(directory.absolute()),
            working_directory=str(Path.cwd()),
            strict=strict,
            # The boot id distinguishes hosts with the same name (clones that share a backend), because only
            # a process on the same host may treat a lease as its own node's.
            node_id=f"{hostname}:{directory.absolute()}:{boot_id()[:8]}",
            token=secrets.token_hex(32),
            hostname=hostname,
        )

    @property
    def folder(self) -> Path:
        return Path(self.directory)


class Configuration:
    """The active settings of one actor. Keys that require a restart keep their values from node startup.

    The constructor raises ConfigurationError, OSError or ValueError if no configuration can be loaded.
    """

    def __init__(self, spec: NodeSpec) -> None:
        os.chdir(spec.working_directory)
        self._folder = spec.folder / _FOLDER
        self._strict = spec.strict
        first = self._read(0)
        self._started, self._derived_secret = first.settings, "RaftSecret" in first.raft_defaults
        self.adopt()

    @classmethod
    def begin(cls, spec: NodeSpec, files: tuple[Path, ...]) -> Configuration:
        """Install the initial configuration of a starting node. Raises ConfigurationError or OSError."""
        shutil.rmtree(spec.folder / _FOLDER, ignore_errors=True)
        _copy([file.absolute() for file in files], spec.folder / _FOLDER / "0", spec.strict)
        return cls(spec)

    @property
    def settings(self) -> Settings:
        return self.loaded.settings

    def adopt(self) -> None:
        """Load the latest configuration, which another actor may have installed."""
        loaded = self._read(self._newest())
        kept = needs_restart(changed_keys(self._started, loaded.settings))
        # A new MySQL password must not change a RaftSecret that was derived from the old password.
        if self._derived_secret and (
            "RaftSecret" in loaded.raft_defaults or lacks_credentials(loaded.settings)
        ):
            kept += ("RaftSecret",)
        settings = replace(loaded.settings, **{name: getattr(self._started, name) for name in kept})
        self.loaded = replace(loaded, settings=settings)

    def read_credentials_files(self) -> tuple[Credentials, ...]:
        """Read the current contents of the servers' credentials files. Raises ConfigurationError."""
        settings = self.settings
        by_host = (entry.get("File") for entry in settings.MySQLTopologyCredentialsByHost.values())
        paths = filter(None, (settings.MySQLTopologyCredentialsConfigFile, *by_host))
        return tuple(read_credentials(Path(path)) for path in paths)

    def reload(
        self, extra: str = "", check: Callable[[Settings], None] = lambda settings: None
    ) -> tuple[str, ...]:
        """Reread the configuration files, followed by the ``extra`` file, and activate the result.

        Returns the changed keys that require a restart, and the keys that cannot be reread. Raises
        ConfigurationError or OSError, in which case nothing is changed.
        """
        sources = list(self.loaded.sources)
        if extra and Path(extra).absolute() not in sources:
            refuse_foreign_file(Path(extra))
            sources.append(Path(extra).absolute())
        newest = self._newest()
        check(load(sources, strict=self._strict, raft_defaults=self.loaded.raft_defaults).settings)
        _copy(sources, self._folder / str(newest + 1), self._strict)
        loaded = self._read(newest + 1)
        pending = needs_restart(changed_keys(self._started, loaded.settings))
        self.adopt()
        for number in range(1, newest):  # keep the previous copy, which an actor may still be reading
            shutil.rmtree(self._folder / str(number), ignore_errors=True)
        return pending + tuple(
            f"{name} (${{{variable}}} is read from the environment at start only; name its file in "
            "EnvironmentFile)"
            for name, variable in loaded.from_environment.items()
        )

    def _newest(self) -> int:
        return max(int(entry.name) for entry in self._folder.iterdir() if entry.name.isdigit())

    def _read(self, number: int) -> LoadedConfiguration:
        return _read(self._folder / str(number), self._strict)


def _copy(files: list[Path], target: Path, strict: bool) -> None:
    """Copy configuration files to ``target``, which is created atomically and only if they are valid."""
    target.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    partial = target.with_name(f"{target.name}.partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(mode=0o700)
    try:
        loaded = load(files, strict=strict)  # load the originals first, so that errors name them
        for number, source in enumerate(files):
            replace_file(partial / f"{number:03}.json", source.read_bytes())
        replace_file(partial / _SOURCES, json.dumps([str(file) for file in files]).encode())
        replace_file(partial / _DERIVED_DEFAULTS, json.dumps(dict(loaded.raft_defaults)).encode())
        _read(partial, strict)  # validate again, because a file may have changed in the meantime
        partial.rename(target)
    except BaseException:
        shutil.rmtree(partial, ignore_errors=True)
        raise


def _read(folder: Path, strict: bool) -> LoadedConfiguration:
    """Load the copied configuration files. Errors and warnings refer to the original paths."""
    sources = tuple(Path(source) for source in json.loads((folder / _SOURCES).read_text()))
    copies = [folder / f"{number:03}.json" for number in range(len(sources))]
    kept = folder / _DERIVED_DEFAULTS
    raft_defaults = json.loads(kept.read_text()) if kept.exists() else None

    def with_source_paths(text: str) -> str:
        for copy, source in zip(copies, sources, strict=True):
            text = text.replace(str(copy), str(source))
        return text

    try:
        loaded = load(copies, strict=strict, raft_defaults=raft_defaults)
    except ConfigurationError as error:
        raise ConfigurationError([with_source_paths(problem) for problem in error.problems]) from None
    return replace(loaded, warnings=tuple(map(with_source_paths, loaded.warnings)), sources=sources)
