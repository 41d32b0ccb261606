"""The ``Settings`` class, which has one attribute per configuration key, and the table of key metadata.

Create instances with ``load`` or ``from_mapping`` in ``services.config.loading``. They validate each value,
check the rules between keys and fill in derived values. A plain ``Settings()`` has only the raw defaults.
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
from services.config.filters import check_cluster_filter, cluster_overrides
from services.config.keys import Key, declared_keys, key
from services.config.kinds import Map, state_directory
from services.config.unsupported_keys import UnsupportedKeys
from services.config.values import FrozenMap

_NO_SETTINGS: FrozenMap[FrozenMap[Any]] = FrozenMap()


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Settings(UnsupportedKeys):
    """All settings. Instances are immutable and can be hashed, compared, pickled and safely printed.

    The keys are declared in the base classes, from ``ServiceKeys`` to ``UnsupportedKeys``.
    """

    ClusterSettings: FrozenMap[FrozenMap[Any]] = key(
        Map(
            ClusterValues({entry.name: entry.kind for entry in declared_keys(UnsupportedKeys)}),
            check_cluster_filter,
        ),
        _NO_SETTINGS,
        "per-cluster overrides: maps cluster filters to objects of keys and values",
        group="Per-cluster settings",
        own=True,
    )

    def __repr__(self) -> str:
        """Show only the values that differ from the defaults. Secrets mask themselves."""
        changed = (name for name, entry in KEYS.items() if getattr(self, name) != entry.default)
        return f"Settings({', '.join(f'{name}={getattr(self, name)!r}' for name in changed)})"

    @property
    def has_authentication(self) -> bool:
        if self.AuthenticationMethod == "basic":
            return bool(self.HTTPAuthUser or self.HTTPAuthPassword)
        return self.AuthenticationMethod not in ("", "none")

    @property
    def is_for_own_users(self) -> bool:
        """Whether the API admits only root, the service's user and its group, on the node's host."""
        return not (self.has_authentication or self.UseMutualTLS or self.AuthenticationMethod == "none")

    @property
    def has_replication_account(self) -> bool:
        return bool(self.ReplicationUser or self.ReplicationCredentialsQuery)

    @property
    def uses_sqlite(self) -> bool:
        return self.BackendDB == "sqlite"

    @property
    def listen_endpoint(self) -> tuple[str, int]:
        """The host ("" for all interfaces) and port of ``ListenAddress``."""
        return parse_listen_address(self.ListenAddress)

    @property
    def own_url(self) -> str:
        """The URL of the node's HTTP API for clients on the same host."""
        if self.ListenSocket:
            return f"http+unix://{quote(str(Path(self.ListenSocket).absolute()), safe='')}{self.URLPrefix}"
        host, port = self.listen_endpoint
        host = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host)  # noqa: S104
        scheme, named = "https" if self.UseSSL else "http", f"[{host}]" if ":" in host else host
        return f"{scheme}://{named}:{port}{self.URLPrefix}"

    def node_directory(self) -> Path:
        """Return the directory for this node's locks and state.

        Without ``NodeDirectory``, it is next to the SQLite file, or for MySQL in the user's state directory.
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
"""The keys that are specific to orchestray."""


EffectiveSettings = NewType("EffectiveSettings", Settings)
"""The settings of one cluster, with its ``ClusterSettings`` applied. Only ``settings_for`` creates them."""


def settings_for(settings: Settings, name: str, alias: str) -> EffectiveSettings:
    """Return a cluster's effective settings. If several filters set a key, the most specific one wins."""
    if not settings.ClusterSettings:
        return cast("EffectiveSettings", settings)
    values = cluster_overrides(settings.ClusterSettings, name, alias)
    return cast("EffectiveSettings", _with_overrides(settings, FrozenMap(values)) if values else settings)


def values_in_use(settings: Settings, key: str) -> set[Any]:
    """Return the global value of a key and all of its per-cluster overrides."""
    return {
        getattr(settings, key),
        *(values[key] for values in settings.ClusterSettings.values() if key in values),
    }


@lru_cache(maxsize=256)
def _with_overrides(settings: Settings, values: FrozenMap[Any]) -> Settings:
    return replace(settings, **values)
