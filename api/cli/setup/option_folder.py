"""Keeps the servers' option files, from which their hosts' scripts are made.

A step that has been carried out vanishes from the next plan, and its lines with it. So all lines are saved
first, in a hidden draft. The visible file only gets those whose turn has come: a master that starts read-only
before a node runs would stay so.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from api.cli.setup.files import write_file
from services.config.files import read_text
from services.host.files import exists
from services.model.keys import InstanceKey
from services.planning.setup.model import ServerSetup, SetupStep
from services.planning.setup.option_files import option_text, option_values, parse_options


class OptionFolder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self.changed: set[InstanceKey] = set()
        """The servers whose visible file this run has written."""

    def file_of(self, key: InstanceKey) -> Path:
        return self._path / f"{re.sub(r'[^A-Za-z0-9.-]', '_', str(key))}.cnf"

    def text_of(self, key: InstanceKey) -> str:
        return option_text(values) if (values := _read(self.file_of(key))) else ""

    @property
    def has_certificates(self) -> bool:
        return any(self._path.glob("*.pem"))

    def add(self, key: InstanceKey, values: Mapping[str, str]) -> None:
        if (merged := (old := _read(self.file_of(key))) | dict(values)) != old:
            self._write(self.file_of(key), merged)
            self.changed.add(key)

    def is_current(self, server: ServerSetup, steps: Sequence[SetupStep], count: int) -> bool:
        """Return whether the visible file has all lines of the first ``count`` steps."""
        return self._due(server, steps, count) == _read(self.file_of(server.instance.key))

    def save_draft(self, server: ServerSetup, steps: Sequence[SetupStep]) -> None:
        if not self.is_current(server, steps, len(steps)):
            self._write(self._draft_of(server), self._due(server, steps, len(steps)))

    def publish(self, server: ServerSetup, steps: Sequence[SetupStep], count: int) -> None:
        key = server.instance.key
        if not self.is_current(server, steps, count):
            self._write(self.file_of(key), self._due(server, steps, count))
            self.changed.add(key)
        if count == len(steps):
            self._draft_of(server).unlink(missing_ok=True)

    def _due(self, server: ServerSetup, steps: Sequence[SetupStep], count: int) -> dict[str, str]:
        visible = _read(self.file_of(server.instance.key))
        reached, later = (
            option_values(part, server, is_new=not visible) for part in (steps[:count], steps[count:])
        )
        drafted = {name: value for name, value in _read(self._draft_of(server)).items() if name not in later}
        return visible | drafted | reached

    def _draft_of(self, server: ServerSetup) -> Path:
        return self._path / f".{self.file_of(server.instance.key).name}.draft"

    def _write(self, path: Path, values: dict[str, str]) -> None:
        self._path.mkdir(exist_ok=True)
        write_file(path, option_text(values).encode())
        path.chmod(0o644)  # scp keeps the mode, and the server silently skips a file that it cannot read


def _read(path: Path) -> dict[str, str]:
    return parse_options(read_text(path).splitlines()) if exists(path) else {}
