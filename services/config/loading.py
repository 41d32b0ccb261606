"""Loads configuration files into settings. A load either succeeds completely or reports all its problems.

The steps are in ``draft``. Each source overrides the defaults and earlier sources; lists are replaced and
maps are merged. Credentials files then override users and passwords, ``${NAME}`` in secrets is resolved, and
missing raft keys are derived. Finally the rules between keys are checked and derived values are filled in.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from services.config.draft import Layer, SettingsBuilder
from services.config.errors import ConfigurationError
from services.config.filters import cluster_overrides
from services.config.settings import KEYS, Settings

DEFAULT_LOCATIONS = (
    Path("/etc/orchestrator.conf.json"),
    Path("conf/orchestrator.conf.json"),
    Path("orchestrator.conf.json"),
)
"""The files that are read, in this order and if they exist, when ``--config`` is not given."""


@dataclass(frozen=True, slots=True)
class LoadedConfiguration:
    """The settings and their sources. It is safe to print, because secrets are masked."""

    settings: Settings
    warnings: tuple[str, ...] = ()
    """One-line warnings that name the source and key, for the startup log and the health page."""
    sources: tuple[Path, ...] = ()
    """The absolute paths of the configuration files, in load order. A reload rereads them."""
    strict: bool = False
    raft_defaults: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Derived values for raft keys that no file sets. A restarted process must use the same values."""
    from_environment: Mapping[str, str] = field(default_factory=dict)
    """Maps each secret key read from the process environment to its variable. A reload cannot change it."""
    given_keys: frozenset[str] = frozenset()
    """The keys that a source sets, even if to the default value."""
    _base: tuple[Layer, ...] = field(default=(), repr=False)

    def keys_given_for(self, name: str, alias: str) -> frozenset[str]:
        """Return the keys that are set globally, or for this cluster in ``ClusterSettings``."""
        return self.given_keys.union(cluster_overrides(self.settings.ClusterSettings, name, alias))


def load(
    paths: Sequence[Path] | None,
    *,
    strict: bool = False,
    env: Mapping[str, str] = os.environ,
    raft_defaults: Mapping[str, str] | None = None,
) -> LoadedConfiguration:
    """Load configuration files, with later files overriding earlier ones. None means the default locations.

    With ``strict``, doubtful values are errors instead of warnings. ``raft_defaults`` come from an earlier
    load. Without any file, the defaults apply. Raises ConfigurationError with all problems in all files.
    """
    files = _existing_paths(DEFAULT_LOCATIONS) if paths is None else paths
    return _load_sources((), tuple(path.absolute() for path in files), strict, env, raft_defaults)


def load_values(path: Path) -> LoadedConfiguration:
    """Load only the thresholds and filters of one file, which may have been written for another host.

    Secrets, credentials files and the backend and raft rules are skipped. Raises ConfigurationError.
    """
    draft = SettingsBuilder(strict=False)
    draft.add_file(path.absolute())
    if draft.problems:
        raise ConfigurationError(draft.problems)
    return LoadedConfiguration(draft.settings(with_remarks=False), tuple(draft.warnings), (path.absolute(),))


def from_mapping(
    mapping: Mapping[str, object],
    origin: str = "settings",
    *,
    strict: bool = False,
    env: Mapping[str, str] = os.environ,
) -> LoadedConfiguration:
    """Load settings from a mapping, with the same structure and validation as a configuration file."""
    return _load_sources((Layer(origin, tuple(mapping.items())),), (), strict, env)


def settings_for_demo(
    data_file: Path,
    listen: str = "127.0.0.1:3000",
    overrides: Mapping[str, object] | None = None,
    *,
    env: Mapping[str, str] = os.environ,
) -> LoadedConfiguration:
    """Return the settings for running without a file: SQLite, and recovery enabled for all clusters."""
    demo = {
        "BackendDB": "sqlite",
        "SQLite3DataFile": str(data_file),
        "ListenAddress": listen,
        "RecoverMasterClusterFilters": ["*"],
    }
    layers = (Layer("demo", tuple(demo.items())), Layer("overrides", tuple((overrides or {}).items())))
    return _load_sources(layers, (), False, env)


def reload(
    previous: LoadedConfiguration, extra: Path | None = None, *, env: Mapping[str, str] = os.environ
) -> LoadedConfiguration:
    """Reread the files of an earlier load. A key that was removed returns to its default.

    ``extra`` is read last, and remains a source for later reloads. Raises ConfigurationError.
    ``previous`` is never modified and stays valid.
    """
    sources = previous.sources
    if extra is not None and extra.absolute() not in sources:
        sources = (*sources, extra.absolute())
    return _load_sources(previous._base, sources, previous.strict, env)


def changed_keys(old: Settings, new: Settings) -> tuple[str, ...]:
    """Return the names of the keys whose values differ, in the order of declaration."""
    return tuple(name for name in KEYS if getattr(old, name) != getattr(new, name))


def needs_restart(keys: Iterable[str]) -> tuple[str, ...]:
    """Return the subset of the keys whose changes take effect only after a restart of the service."""
    return tuple(name for name in keys if name in KEYS and KEYS[name].restart)


def _load_sources(
    base: tuple[Layer, ...],
    files: tuple[Path, ...],
    strict: bool,
    env: Mapping[str, str],
    raft_defaults: Mapping[str, str] | None = None,
) -> LoadedConfiguration:
    draft = SettingsBuilder(strict)
    for layer in base:
        draft.add(layer)
    for path in files:
        draft.add_file(path)
    draft.apply_credentials_files()
    draft.expand_secrets(env)
    draft.add_raft_defaults(raft_defaults)
    draft.check_rules()
    if draft.problems:
        raise ConfigurationError(draft.all_problems())
    settings = draft.settings()
    return LoadedConfiguration(
        settings,
        tuple(draft.warnings),
        files,
        strict,
        draft.raft_defaults,
        draft.from_environment,
        draft.given_keys,
        base,
    )


def _existing_paths(locations: Collection[Path]) -> list[Path]:
    """Return the paths that exist. Inaccessible paths are included, so that reading reports the error."""
    present = []
    for path in locations:
        try:
            path.stat()
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError:
            pass
        present.append(path)
    return present
