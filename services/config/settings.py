"""All keys of the configuration as one class, and the table of what is known of them.

``Settings`` has one attribute per key, under the key's own name. Instances come from
``services.config.loading`` (``load``, ``from_mapping``), which checks each value, applies the rules between
keys and fills in what one key takes from another. ``Settings()`` alone is the bare table of defaults.
"""

# ruff: noqa: RUF009 - key() declares a field, as dataclasses.field() does

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path
from types import MappingProxyType
from typing import Any, NewType, cast
from urllib.parse import quote

from services.config.addresses import parse_listen_address
from services.config.cluster_settings import ClusterValues
from services.config.filters import check_cluster_filter, matching_filters
from services.config.keys import Key, declared_keys, key
from services.config.kinds import Map, state_directory
from services.config.unsupported_keys import UnsupportedKeys
from services.config.values import FrozenMap

__all__ = ["KEYS", "OWN_KEYS", "EffectiveSettings", "Settings", "settings_for", "values_in_use"]

_NO_SETTINGS: FrozenMap[FrozenMap[Any]] = FrozenMap()


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Settings(UnsupportedKeys):
    """All settings, immutable; safe to show (secrets are masked), hash, compare and pickle.

    The keys are declared in the classes from which it descends: ``ServiceKeys``, ``TopologyKeys``,
    ``RecoveryKeys``, ``UnsupportedKeys``.
    """

    ClusterSettings: FrozenMap[FrozenMap[Any]] = key(
        Map(
            ClusterValues({entry.name: entry.kind for entry in declared_keys(UnsupportedKeys)}),
            check_cluster_filter,
        ),
        _NO_SETTINGS,
        "other values for single clusters: cluster filter to keys with their values",
        group="Settings of single clusters",
        own=True,
    )

    def __repr__(self) -> str:
        """Only what differs from the defaults; secrets are masked by their type."""
        changed = (name for name, entry in KEYS.items() if getattr(self, name) != entry.default)
        return f"Settings({', '.join(f'{name}={getattr(self, name)!r}' for name in changed)})"

    @property
    def uses_sqlite(self) -> bool:
        """Whether the backend is SQLite; otherwise it is MySQL."""
        return self.BackendDB == "sqlite"

    @property
    def listen_endpoint(self) -> tuple[str, int]:
        """Host ("" for all interfaces) and port of ``ListenAddress``."""
        return parse_listen_address(self.ListenAddress)

    @property
    def own_url(self) -> str:
        """Where this host reaches the node's HTTP interface."""
        if self.ListenSocket:
            return f"http+unix://{quote(str(Path(self.ListenSocket).absolute()), safe='')}{self.URLPrefix}"
        host, port = self.listen_endpoint
        host = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host)  # noqa: S104
        scheme, named = "https" if self.UseSSL else "http", f"[{host}]" if ":" in host else host
        return f"{scheme}://{named}:{port}{self.URLPrefix}"

    def node_directory(self) -> Path:
        """Where this node keeps its locks and state: ``NodeDirectory``, or beside the data file.

        A MySQL backend has no data file; the user's state directory stands in for its folder.
        """
        if self.NodeDirectory:
            return Path(self.NodeDirectory)
        suffix = f".node-{self.listen_endpoint[1]}"
        if self.uses_sqlite and self.SQLite3DataFile:
            return Path(self.SQLite3DataFile + suffix)
        return state_directory() / (self.SetupName + suffix)

    def saved_transactions_directory(self) -> Path:
        return Path(
            self.SavedTransactionsDirectory or self.node_directory() / "saved-transactions"
        ).absolute()


KEYS = MappingProxyType({entry.name: entry for entry in declared_keys(Settings)})
"""All keys by name, in the order of the documentation."""

OWN_KEYS: tuple[Key, ...] = tuple(entry for entry in KEYS.values() if entry.own)
"""The keys that orchestrator does not know."""


EffectiveSettings = NewType("EffectiveSettings", Settings)
"""The settings of one cluster, with its ``ClusterSettings`` applied. Only ``settings_for`` makes them."""


def settings_for(settings: Settings, name: str, alias: str) -> EffectiveSettings:
    """Those of the cluster with this name and alias. Of several filters that match the most exact decides."""
    if not settings.ClusterSettings:
        return cast("EffectiveSettings", settings)
    values: dict[str, Any] = {}
    for entry in matching_filters(settings.ClusterSettings, name, alias):
        values.update(settings.ClusterSettings[entry])
    return cast("EffectiveSettings", _with(settings, FrozenMap(values)) if values else settings)


def values_in_use(settings: Settings, key: str) -> set[Any]:
    """The global value of a key, and those of all clusters."""
    return {getattr(settings, key), *(one[key] for one in settings.ClusterSettings.values() if key in one)}


@lru_cache(maxsize=256)
def _with(settings: Settings, values: FrozenMap[Any]) -> Settings:
    return replace(settings, **values)
