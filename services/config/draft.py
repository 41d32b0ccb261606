"""Collects the values of a configuration, with the errors and warnings about them.

Every file that orchestrator runs with is accepted. Where a value is ineffective or probably a mistake, a
warning names the key, the fix and the value that is used instead. In strict mode such warnings are errors.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from services.config.credentials import read_credentials
from services.config.environment_file import read_environment
from services.config.errors import DEFAULT, ConfigurationError, DoubtfulValueError, UnfitValueError
from services.config.files import read_json_object
from services.config.integration_keys import OF_THE_FORK
from services.config.key_names import canonical_name, is_ignored, nearest_key
from services.config.kinds import Map, Texts, shown
from services.config.raft_defaults import raft_default_remarks, raft_defaults
from services.config.rules import RULES, adjusted, remarks
from services.config.settings import KEYS, OWN_KEYS, Settings
from services.config.values import FrozenMap, Secret

__all__ = ["Draft", "Layer"]

_MAX_KEYS = 1000
_VARIABLE = re.compile(r"\$\{([^{}=]+)\}")
_CREDENTIALS = (
    ("MySQLOrchestratorCredentialsConfigFile", "MySQLOrchestratorUser", "MySQLOrchestratorPassword"),
    ("MySQLTopologyCredentialsConfigFile", "MySQLTopologyUser", "MySQLTopologyPassword"),
)
_OWN = frozenset(key.name for key in OWN_KEYS) - OF_THE_FORK


@dataclass(frozen=True, slots=True)
class Layer:
    """One source of values: where they come from, for texts, and the pairs as written."""

    origin: str
    pairs: tuple[tuple[str, object], ...] = field(repr=False)


class Draft:
    """To be used in the order of its methods, up to the first that leaves ``problems``; then ``settings``."""

    def __init__(self, strict: bool) -> None:
        self.problems: list[str] = []
        self.warnings: list[str] = []
        self.raft_defaults: dict[str, str] = {}
        self.from_environment: dict[str, str] = {}
        self._strict = strict
        self._values: dict[str, Any] = {}
        self._origins: dict[str, str] = {}
        self._misspelt: dict[str, str] = {}  # the key that may be meant: origin and name as written
        self._faulty: set[str] = set()  # keys with a problem of their own: rules about them are skipped
        self._incomplete = False  # a file could not be read: rules would guess

    def settings(self, *, with_remarks: bool = True) -> Settings:
        """The finished settings; call only when there are no problems."""
        raw = Settings(**self._values)
        for name, text in (
            (*raft_default_remarks(raw, self.raft_defaults), *remarks(raw, self._values.keys()))
            if with_remarks
            else ()
        ):
            self.warnings.append(f"{self._origin(name)}: {name}: {text}")
        return adjusted(raw, self._values.keys())

    def all_problems(self) -> list[str]:
        """With what may be misspelt: it is likely to be the cause of others."""
        return list(dict.fromkeys([*self.problems, *map(self._did_you_mean, self._misspelt)]))

    def add_file(self, path: Path) -> None:
        try:
            document, doubts = read_json_object(path)
        except ConfigurationError as error:
            self.problems += error.problems
            self._incomplete = True
        else:
            for doubt in doubts:
                self._warn(doubt)
            self.add(Layer(str(path), document.pairs))

    def add(self, layer: Layer) -> None:
        """Take the values of one source; those of earlier ones give way, and so do earlier ones in it."""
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
                    self._unknown(layer.origin, written, given)
            else:
                if spellings:
                    self._repeated(layer.origin, min(spellings), written)
                self._set(layer.origin, name, value)
            spellings.add(written)

    def _set(self, origin: str, name: str, value: object) -> None:
        kind = KEYS[name].kind
        if value is None:
            if not isinstance(kind, (Texts, Map)):
                self._warn(
                    f"{origin}: {name}: is null, which is treated as not given; remove it or give a value"
                )
                return
            value = {} if isinstance(kind, Map) else []  # so does orchestrator print empty ones
        try:
            fit = kind.read(value)
        except DoubtfulValueError as error:
            if name in _OWN:
                self._problem(origin, name, error.notes[0])
                return
            fit, until = error.taken, ""
            if fit is DEFAULT:
                fit = KEYS[name].default
                until = f"; using {shown(fit)} until then"
            for note in error.notes:
                self._warn(f"{origin}: {name}: {note}{until}")
        except UnfitValueError as error:
            self._problem(origin, name, str(error))
            return
        earlier = self._values.get(name)
        if isinstance(fit, FrozenMap) and isinstance(earlier, FrozenMap):
            fit = FrozenMap({**earlier, **fit})
        self._values[name] = fit
        self._origins[name] = origin

    def _repeated(self, origin: str, earlier: str, written: str) -> None:
        both = f"{_name_shown(earlier)}: is given twice"
        if earlier != written:
            both = f"{_name_shown(earlier)}: is the same key as {_name_shown(written)}"
        text = f"{origin}: {both}, the last value is used; keep one of them"
        if text not in (*self.warnings, *self.problems):
            self._warn(text)

    def _unknown(self, origin: str, written: str, given: set[str]) -> None:
        where = f"{origin}: {_name_shown(written)}"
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

    def _problem(self, origin: str, name: str, text: str) -> None:
        self.problems.append(f"{origin}: {name}: {text}")
        self._faulty.add(name)

    def take_credentials(self) -> None:
        """Let users and passwords of credentials files override those of the configuration."""
        for file_key, user_key, password_key in _CREDENTIALS:
            path = self._values.get(file_key)
            if not path:
                continue
            try:
                found = read_credentials(Path(path))
            except ConfigurationError as error:
                for problem in error.problems:
                    self._problem(self._origin(file_key), file_key, problem)
                self._faulty |= {user_key, password_key}  # the file would have given them
                continue
            self.warnings += found.warnings
            if found.password is None and not self._values.get(password_key):
                self.warnings.append(
                    f"{path}: has no password under [client], and {password_key} is empty; add one"
                )
            if found.user is not None:
                self._set(path, user_key, found.user)
            if found.password is not None:
                self._set(path, password_key, found.password)

    def expand_secrets(self, env: Mapping[str, str]) -> None:
        """Replace secrets of the form ``${NAME}`` by variables of ``EnvironmentFile``, or of ``env``."""
        in_file = self._environment_file()
        if in_file is None:
            return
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
                text = f"the environment variable {shown(variable)} is not set, nor used with SQLite"
                self._warn(f"{self._origin(name)}: {name}: {text}; remove the key")
            else:
                text = (
                    f"the environment variable {shown(variable)} is not set; set it where the service starts"
                )
                self._problem(self._origin(name), name, text)

    def _environment_file(self) -> dict[str, str] | None:
        path = self._values.get("EnvironmentFile")
        try:
            return read_environment(Path(path)) if path else {}
        except ConfigurationError as error:
            for problem in error.problems:
                self._problem(self._origin("EnvironmentFile"), "EnvironmentFile", problem)
            return None

    def add_raft_defaults(self, known: Mapping[str, str] | None) -> None:
        """Fill in what a raft setup of orchestrator leaves open; ``known`` from an earlier reading."""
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
        for rule in RULES:
            text = rule.broken(raw) if self._faulty.isdisjoint(rule.keys) else None
            if text and self._misspelt.keys().isdisjoint(rule.keys):
                self.problems.append(f"{self._origin(*rule.keys)}: {text}")
            elif text:  # it would be kept if the key had its right name
                self.problems += [self._did_you_mean(key) for key in rule.keys if key in self._misspelt]

    def _origin(self, *names: str) -> str:
        """Where the given keys were set; "defaults" if nowhere."""
        origins = dict.fromkeys(self._origins[name] for name in names if name in self._origins)
        return " and ".join(origins) or "defaults"


def _name_shown(name: str) -> str:
    return name if re.fullmatch(r"[A-Za-z0-9_]{1,80}", name) else shown(name)
