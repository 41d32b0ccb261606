"""Collects configuration values from their sources, together with errors and warnings.

Any file that works with orchestrator is valid. If a value has no effect or is probably a mistake, a warning
names the key, the fix and the value that is used instead. In strict mode these warnings are errors.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from services.config.credentials import read_credentials
from services.config.environment_file import read_environment
from services.config.errors import DEFAULT, ConfigurationError, InvalidValueError, SuspiciousValueError
from services.config.files import read_json_object
from services.config.integration_keys import OF_THE_FORK
from services.config.key_names import canonical_name, is_ignored, nearest_key
from services.config.kinds import Map, TextList, display_value
from services.config.raft_defaults import raft_default_warnings, raft_defaults
from services.config.rules import RULES, settings_warnings, with_derived_values
from services.config.settings import KEYS, OWN_KEYS, Settings
from services.config.values import FrozenMap, Secret

_MAX_KEYS = 1000
_VARIABLE = re.compile(r"\$\{([^{}=]+)\}")
_CREDENTIALS = (
    ("MySQLOrchestratorCredentialsConfigFile", "MySQLOrchestratorUser", "MySQLOrchestratorPassword"),
    ("MySQLTopologyCredentialsConfigFile", "MySQLTopologyUser", "MySQLTopologyPassword"),
)
_BY_HOST = "MySQLTopologyCredentialsByHost"
_OWN = frozenset(key.name for key in OWN_KEYS) - OF_THE_FORK


@dataclass(frozen=True, slots=True)
class Layer:
    """One source of values: its name, for messages, and its key-value pairs as written."""

    origin: str
    pairs: tuple[tuple[str, object], ...] = field(repr=False)


class SettingsBuilder:
    """Builds the settings. Call the steps in order, and ``settings`` last if they left no ``problems``."""

    def __init__(self, strict: bool) -> None:
        self.problems: list[str] = []
        self.warnings: list[str] = []
        self.raft_defaults: dict[str, str] = {}
        self.from_environment: dict[str, str] = {}
        self._strict = strict
        self._values: dict[str, Any] = {}
        self._origins: dict[str, str] = {}
        self._misspelt: dict[str, str] = {}  # intended key -> origin and name as written
        self._faulty: set[str] = set()  # keys with an invalid value; rules that involve them are skipped
        self._incomplete = False  # a file could not be read, so the rules cannot be checked reliably

    def settings(self, *, with_remarks: bool = True) -> Settings:
        """Return the final settings. Call this only if there are no problems."""
        raw = Settings(**self._values)
        if with_remarks:
            remarks = (*raft_default_warnings(raw, self.raft_defaults), *settings_warnings(raw, self._values))
            self.warnings += (f"{self._origin(name)}: {name}: {text}" for name, text in remarks)
        return with_derived_values(raw, self._values.keys())

    @property
    def given_keys(self) -> frozenset[str]:
        return frozenset(self._origins)

    def all_problems(self) -> list[str]:
        """Return the problems plus any misspelt keys, which are a likely cause of other problems."""
        return list(dict.fromkeys([*self.problems, *map(self._did_you_mean, self._misspelt)]))

    def add_file(self, path: Path) -> None:
        try:
            document, warnings = read_json_object(path)
        except ConfigurationError as error:
            self.problems += error.problems
            self._incomplete = True
        else:
            for warning in warnings:
                self._warn(warning)
            self.add(Layer(str(path), document.pairs))

    def add(self, layer: Layer) -> None:
        """Add the values of one source. A later value overrides an earlier one, also within the source."""
        if len(layer.pairs) > _MAX_KEYS:
            self.problems.append(f"{layer.origin}: has {len(layer.pairs)} keys; is it a configuration file?")
            self._incomplete = True
            return
        given = {name for written, _ in layer.pairs if (name := canonical_name(written))}
        seen: dict[str, set[str]] = {}
        for written, value in layer.pairs:
            name = canonical_name(written)
            spellings = seen.setdefault(name or written, set())
            if name is None:
                if not spellings:  # old files repeat keys such as "#" for comments
                    self._warn_unknown_key(layer.origin, written, given)
            else:
                if spellings:
                    self._warn_duplicate_key(layer.origin, min(spellings), written)
                self._set(layer.origin, name, value)
            spellings.add(written)

    def _set(self, origin: str, name: str, value: object) -> None:
        kind = KEYS[name].kind
        if value is None:
            if not isinstance(kind, (TextList, Map)):
                self._warn(
                    f"{origin}: {name}: is null, which is treated as not given; remove it or give a value"
                )
                return
            value = {} if isinstance(kind, Map) else []  # orchestrator prints empty lists and maps as null
        try:
            parsed = kind.read(value)
        except SuspiciousValueError as error:
            if name in _OWN:
                self._add_problem(origin, name, error.notes[0])
                return
            parsed, until = error.taken, ""
            if parsed is DEFAULT:
                parsed = KEYS[name].default
                until = f"; using {display_value(parsed)} for now"
            for note in error.notes:
                self._warn(f"{origin}: {name}: {note}{until}")
        except InvalidValueError as error:
            self._add_problem(origin, name, str(error))
            return
        earlier = self._values.get(name)
        if isinstance(parsed, FrozenMap) and isinstance(earlier, FrozenMap):
            parsed = FrozenMap({**earlier, **parsed})
        self._values[name] = parsed
        self._origins[name] = origin

    def _warn_duplicate_key(self, origin: str, earlier: str, written: str) -> None:
        both = f"{_display_name(earlier)}: is set twice"
        if earlier != written:
            both = f"{_display_name(earlier)}: is the same key as {_display_name(written)}"
        text = f"{origin}: {both}, so the last value is used; keep only one"
        if text not in (*self.warnings, *self.problems):
            self._warn(text)

    def _warn_unknown_key(self, origin: str, written: str, given: set[str]) -> None:
        where = f"{origin}: {_display_name(written)}"
        meant = nearest_key(written)
        if is_ignored(written):
            text = "is a key of other versions of orchestrator and has no effect; it can be removed"
            self._warn(f"{where}: {text}")
        elif meant is None or meant in given:
            self._warn(f"{where}: is not a known key and is ignored; remove it or correct its name")
        else:
            self._misspelt[meant] = where
            if self._strict:
                self.problems.append(self._did_you_mean(meant))
            else:
                self.warnings.append(f"{where}: is not a known key and is ignored; did you mean {meant}?")

    def _did_you_mean(self, meant: str) -> str:
        return f"{self._misspelt[meant]}: is not a known key; did you mean {meant}?"

    def _warn(self, text: str) -> None:
        (self.problems if self._strict else self.warnings).append(text)

    def _add_problem(self, origin: str, name: str, text: str) -> None:
        self.problems.append(f"{origin}: {name}: {text}")
        self._faulty.add(name)

    def apply_credentials_files(self) -> None:
        """Override the configured users and passwords with those from the credentials files."""
        for file_key, user_key, password_key in _CREDENTIALS:
            path = self._values.get(file_key)
            if not path:
                continue
            try:
                credentials = read_credentials(Path(path))
            except ConfigurationError as error:
                for problem in error.problems:
                    self._add_problem(self._origin(file_key), file_key, problem)
                self._faulty |= {user_key, password_key}  # the file would have supplied them
                continue
            self.warnings += credentials.warnings
            if credentials.password is None and not self._values.get(password_key):
                self.warnings.append(
                    f"{path}: has no password under [client], and {password_key} is empty; add one"
                )
            if credentials.user is not None:
                self._set(path, user_key, credentials.user)
            if credentials.password is not None:
                self._set(path, password_key, credentials.password)
            if credentials.second_password is not None and user_key == "MySQLTopologyUser":
                self._set(path, "MySQLTopologySecondPassword", credentials.second_password)

    def _resolve_entry(self, entry: FrozenMap[Any], variables: Mapping[str, str]) -> FrozenMap[Any]:
        """Apply an entry's option file and its ``${NAME}`` references. Raises ConfigurationError."""
        values = dict(entry)
        if path := entry.get("File"):
            read = read_credentials(Path(path))
            self.warnings += read.warnings
            passwords = {"Password": read.password, "SecondPassword": read.second_password}
            values |= {name: Secret(text) for name, text in passwords.items() if text is not None}
            values |= {"User": read.user} if read.user else {}
        for name, value in values.items():
            if isinstance(value, Secret) and (match := _VARIABLE.fullmatch(value.reveal())):
                if match[1] not in variables:
                    raise ConfigurationError([_unset_variable(match[1])])
                values[name] = Secret(variables[match[1]])
        return FrozenMap(values)

    def _resolve_entries(self, name: str, variables: Mapping[str, str]) -> None:
        try:
            if entries := self._values.get(name):
                self._values[name] = FrozenMap(
                    {pattern: self._resolve_entry(entry, variables) for pattern, entry in entries.items()}
                )
        except ConfigurationError as error:
            for problem in error.problems:
                self._add_problem(self._origin(name), name, problem)

    def expand_secrets(self, env: Mapping[str, str]) -> None:
        """Resolve secrets of the form ``${NAME}`` from ``EnvironmentFile``, or else from ``env``."""
        in_file = self._read_environment_file()
        if in_file is None:
            return
        for name in (_BY_HOST, "ClusterSettings"):
            self._resolve_entries(name, {**env, **in_file})
        for name, value in self._values.items():
            match = _VARIABLE.fullmatch(value.reveal()) if isinstance(value, Secret) else None
            if match is None or name in self._faulty:
                continue
            variable = match[1]
            if variable in in_file:
                self._set(self._origin(name), name, in_file[variable])
            elif variable in env:
                self._set(self._origin(name), name, env[variable])
                self.from_environment[name] = variable
            elif name == "MySQLOrchestratorPassword" and self._values.get("BackendDB") == "sqlite":
                text = (
                    f"the environment variable {display_value(variable)} is not set, "
                    "and SQLite does not need it"
                )
                self._warn(f"{self._origin(name)}: {name}: {text}; remove the key")
            else:
                self._add_problem(self._origin(name), name, _unset_variable(variable))

    def _read_environment_file(self) -> dict[str, str] | None:
        path = self._values.get("EnvironmentFile")
        try:
            return read_environment(Path(path)) if path else {}
        except ConfigurationError as error:
            for problem in error.problems:
                self._add_problem(self._origin("EnvironmentFile"), "EnvironmentFile", problem)
            return None

    def add_raft_defaults(self, known: Mapping[str, str] | None) -> None:
        """Fill in the raft keys that orchestrator's files omit. ``known`` has those of an earlier load."""
        if self._incomplete:
            return
        defaults = raft_defaults(Settings(**self._values)) if known is None else known
        for name, value in defaults.items():
            self._values[name] = KEYS[name].kind.read(value)
            self.raft_defaults[name] = value

    def check_rules(self) -> None:
        if self._incomplete:
            return
        raw = Settings(**self._values)
        for keys, check in RULES:
            text = check(raw) if self._faulty.isdisjoint(keys) else None
            if text and self._misspelt.keys().isdisjoint(keys):
                self.problems.append(f"{self._origin(*keys)}: {text}")
            elif text:  # the misspelt key probably explains the violation
                self.problems += [self._did_you_mean(key) for key in keys if key in self._misspelt]

    def _origin(self, *names: str) -> str:
        """Return the sources that set these keys, or "defaults" if none did."""
        origins = dict.fromkeys(self._origins[name] for name in names if name in self._origins)
        return " and ".join(origins) or "defaults"


def _unset_variable(variable: str) -> str:
    return f"the environment variable {display_value(variable)} is not set; set it for the service"


def _display_name(name: str) -> str:
    return name if re.fullmatch(r"[A-Za-z0-9_]{1,80}", name) else display_value(name)
