"""Loads, validates and reloads the configuration. Each key of the file is an attribute of ``Settings``.

Public interface::

    load, from_mapping, settings_for_demo   → LoadedConfiguration(settings, warnings, sources)
    load_values                             load one file, skipping secrets and the backend and raft rules
    reload, changed_keys, needs_restart     reread the files and compare the settings
    Settings, Secret, FrozenMap             the value types
    settings_for                            the effective settings of one cluster
    ConfigurationError                      all problems found, one per line
    cluster_matches, endpoint_matches, hostname_matches, hold_down_milliseconds
    parse_listen_address                    ":3000" → ("", 3000)

The command line client imports this package, so it must load quickly and use only the standard library. It
does not depend on Ray, MySQL, stores or logging; the caller of ``load`` logs the warnings.
"""

from __future__ import annotations

from services.config.addresses import parse_listen_address
from services.config.errors import ConfigurationError
from services.config.filters import (
    cluster_matches,
    endpoint_matches,
    hold_down_milliseconds,
    hostname_matches,
)
from services.config.loading import (
    DEFAULT_LOCATIONS,
    LoadedConfiguration,
    changed_keys,
    from_mapping,
    load,
    load_values,
    needs_restart,
    reload,
    settings_for_demo,
)
from services.config.settings import KEYS, OWN_KEYS, EffectiveSettings, Settings, settings_for
from services.config.values import FrozenMap, Secret

__all__ = [
    "DEFAULT_LOCATIONS",
    "KEYS",
    "OWN_KEYS",
    "ConfigurationError",
    "EffectiveSettings",
    "FrozenMap",
    "LoadedConfiguration",
    "Secret",
    "Settings",
    "changed_keys",
    "cluster_matches",
    "endpoint_matches",
    "from_mapping",
    "hold_down_milliseconds",
    "hostname_matches",
    "load",
    "load_values",
    "needs_restart",
    "parse_listen_address",
    "reload",
    "settings_for",
    "settings_for_demo",
]
