"""Adds keys and secrets to the node's configuration. A value that it has is changed only on request."""

from __future__ import annotations

import json
import os
import re
import secrets
import stat
import string
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from api.cli.client.endpoint import PACKAGED_CONFIG
from api.cli.setup.files import write_file
from api.cli.setup.terminal import say
from services.config import LoadedConfiguration, from_mapping
from services.config.environment_file import read_environment
from services.config.files import read_json_object, read_text
from services.config.key_names import canonical_name
from services.host.files import exists
from services.planning.setup.model import SetupError

_PASSWORD_LENGTH = 32
"""The limit of a replication password."""
_KINDS_OF_CHARACTER = (string.ascii_lowercase, string.ascii_uppercase, string.digits, "-_.+")
_MIN_OF_A_KIND = 4
"""Password policies count each kind."""


class ConfigFile:
    """The additions stay in memory until `save`. Reading raises ConfigurationError."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self.existed = exists(self.path)
        # As pairs, because old files repeat keys such as "#" for comments.
        self._pairs = list(read_json_object(self.path)[0].pairs) if self.existed else []
        self._saved = list(self._pairs)
        self._needs_backup = self.existed
        if not isinstance(named := self.get("EnvironmentFile") or "", str):
            raise SetupError(
                f"{self.path}: EnvironmentFile: is not a string; write the file's path in quotes"
            )
        self.secrets_path = Path(named) if named else self.path.with_name("secrets.env")
        self._variables = read_environment(self.secrets_path) if exists(self.secrets_path) else {}
        self._new_variables: dict[str, str] = {}
        self._dropped: set[str] = set()
        self._loaded: tuple[object, LoadedConfiguration] | None = None
        if not self.existed:
            folder = Path("/var/lib/orchestray") if self.path == PACKAGED_CONFIG else self.path.parent
            self.add("BackendDB", "sqlite")
            self.add("SQLite3DataFile", str(folder / "orchestray.db"))

    def loaded(self) -> LoadedConfiguration:
        """Return the configuration as a node would read it after `save`."""
        values = {name: value for name, value in self._pairs if canonical_name(name) != "EnvironmentFile"}
        variables = self._variables | self._new_variables
        if self._loaded is None or self._loaded[0] != (values, variables):  # raft's defaults ask the DNS
            self._loaded = (
                (values, variables),
                from_mapping(values, str(self.path), env=os.environ | variables),
            )
        return self._loaded[1]

    def has(self, name: str) -> bool:
        return self.get(name) is not None

    def add(self, name: str, value: object) -> None:
        if not self.has(name):
            self.replace(name, value)

    def add_items(self, name: str, items: Iterable[str]) -> None:
        old = self.get(name) or []
        if new := [item for item in items if item not in old]:
            self.replace(name, [*old, *new])

    def add_entries(self, name: str, entries: Mapping[str, object]) -> None:
        old = self.get(name) or {}
        if new := {key: value for key, value in entries.items() if key not in old}:
            self.replace(name, old | new)

    def add_for_cluster(self, alias: str, keys: Mapping[str, object]) -> None:
        old = self._of_cluster(alias)
        self._set_for_cluster(alias, old | dict(keys) | old)

    def set_for_cluster(self, alias: str, keys: Mapping[str, object]) -> None:
        self._set_for_cluster(alias, self._of_cluster(alias) | dict(keys))

    def replication_variable(self, alias: str) -> str:
        variable = f"ORCHESTRAY_REPLICATION_PASSWORD_{re.sub(r'[^A-Z0-9]', '_', alias.upper())}"
        own = self._of_cluster(alias).get("ReplicationPassword")
        while variable in self._variables and own != f"${{{variable}}}":
            variable += "_"  # it belongs to a cluster with a similar alias
        return variable

    def set_replication_account(self, alias: str, user: str, password: str) -> None:
        self.set_secret(variable := self.replication_variable(alias), password)
        self.set_for_cluster(alias, {"ReplicationUser": user, "ReplicationPassword": f"${{{variable}}}"})

    def secret(self, variable: str) -> str:
        return "" if variable in self._dropped else (self._variables | self._new_variables).get(variable, "")

    def set_secret(self, variable: str, value: str | None) -> None:
        """None removes it."""
        self.add("EnvironmentFile", str(self.secrets_path))
        if value is None:
            self._dropped.add(variable)
        else:
            self._new_variables[variable] = value

    def remove(self, name: str) -> None:
        self._pairs = [pair for pair in self._pairs if canonical_name(pair[0]) != name]

    def _of_cluster(self, alias: str) -> dict[str, object]:
        by_cluster = self.get("ClusterSettings") or {}
        return dict(by_cluster.get(alias, by_cluster.get(f"alias={alias}", {})))

    def _set_for_cluster(self, alias: str, keys: Mapping[str, object]) -> None:
        by_cluster = self.get("ClusterSettings") or {}
        self.replace(
            "ClusterSettings", by_cluster | {alias if alias in by_cluster else f"alias={alias}": keys}
        )

    def add_password(self, name: str, variable: str) -> None:
        """Refer to a variable, which gets a random value unless the file of secrets has one."""
        self.add("EnvironmentFile", str(self.secrets_path))
        self.add(name, f"${{{variable}}}")
        if variable not in self._variables:
            self._new_variables[variable] = os.environ.get(variable) or random_password()

    @property
    def is_changed(self) -> bool:
        return self._pairs != self._saved or bool(self._new_variables or self._dropped)

    def additions(self) -> Iterator[str]:
        """Describe what `save` would add. An old value, which could be a secret, is left out."""
        before = dict(self._saved)
        for name, value in dict(self._pairs).items():
            if value != before.get(name):
                yield f'"{name}": {json.dumps(_added(before.get(name), value))}'
        yield from (f'without "{name}"' for name in before.keys() - dict(self._pairs).keys())

    @property
    def limits_open_agent(self) -> bool:
        """Return whether `save` would close an agent port that answers every host."""
        before = {canonical_name(name): value for name, value in self._saved}
        was_open = before.get("HAProxyAgentAddress") and not before.get("HAProxyAgentAllowedNetworks")
        return bool(was_open and self.get("HAProxyAgentAllowedNetworks"))

    @property
    def new_secrets(self) -> list[str]:
        return list(self._new_variables)

    def save(self) -> None:
        self.loaded()  # a node must be able to start with it
        if self._new_variables:
            self._save_secrets(())
        if self._pairs != self._saved:
            self._save_pairs()
        if self._dropped:  # only now, when nothing refers to them
            self._save_secrets(self._dropped)
            self._dropped = set()

    def _save_pairs(self) -> None:
        if self._needs_backup:
            backup = self.path.with_name(f"{self.path.name}.{time.strftime('%Y%m%d-%H%M%S')}.bak")
            if not exists(backup):
                write_file(backup, self.path.read_bytes(), like=self.path)
                say(f"saved the previous configuration as {backup}")
            self._needs_backup = False
        lines = (json.dumps({name: value}, indent=2, ensure_ascii=False)[2:-2] for name, value in self._pairs)
        text = "{\n" + ",\n".join(lines) + "\n}\n"
        write_file(self.path, text.encode(), like=self.path if exists(self.path) else None)
        self._saved = list(self._pairs)

    def _save_secrets(self, dropped: Collection[str]) -> None:
        path = self.secrets_path
        old = read_text(path).splitlines() if exists(path) else []
        old = [line for line in old if line.partition("=")[0] not in (*self._new_variables, *dropped)]
        is_private = exists(path) and not path.stat().st_mode & stat.S_IRWXO
        lines = (*old, *(f"{name}={_quoted(value)}" for name, value in self._new_variables.items()))
        write_file(path, "".join(f"{line}\n" for line in lines).encode(), like=path if is_private else None)
        self._variables, self._new_variables = read_environment(path), {}

    def _index(self, name: str) -> int | None:
        found = [index for index, pair in enumerate(self._pairs) if canonical_name(pair[0]) == name]
        return found[-1] if found else None

    def get(self, name: str) -> Any:
        return None if (index := self._index(name)) is None else self._pairs[index][1]

    def replace(self, name: str, value: object) -> None:
        if (index := self._index(name)) is None:
            self._pairs.append((name, value))
        else:
            self._pairs[index] = self._pairs[index][0], value


def _added(old: Any, new: Any) -> Any:
    if isinstance(old, dict):
        return {key: _added(old.get(key), value) for key, value in new.items() if value != old.get(key)}
    return new[len(old) :] if isinstance(old, list) and new[: len(old)] == old else new


def _quoted(value: str) -> str:
    return '"' + "".join(f"\\{letter}" if letter in '"\\`$' else letter for letter in value) + '"'


def random_password() -> str:
    letters = [secrets.choice(kind) for kind in _KINDS_OF_CHARACTER for _ in range(_MIN_OF_A_KIND)]
    letters += (secrets.choice("".join(_KINDS_OF_CHARACTER)) for _ in range(_PASSWORD_LENGTH - len(letters)))
    secrets.SystemRandom().shuffle(letters)
    return "".join(letters)
