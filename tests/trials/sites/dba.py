"""A DBA who knows nothing, and does literally what a remedy says first."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass

import pymysql

from tests.chaos.node import ChaosNode
from tests.trials.console import Console
from tests.trials.sites.site import OrdinarySite

_OTHER_CHOICE = re.compile(
    r"; or(?: else|,)? |, or else |; otherwise|; if it is (?:gone|retired|a sep)|; `orch"
)
_ADDRESS = r"\d+\.\d+\.\d+\.\d+:\d+"
_COMMAND = r"`(orchestray -c [^`]+)`(?: \(it cannot save [^`]+? then add (--accept-loss)\))?"
_STATEMENT = r"(?:SET|CREATE|GRANT|REPLACE|INSTALL|ALTER|STOP|START|CHANGE) [^;]+;"


@dataclass(frozen=True, slots=True)
class Shown:
    """The first finding in the output of ``show``."""

    text: str

    def _field(self, pattern: str) -> str:
        return match[1] if (match := re.search(pattern, self.text, re.MULTILINE)) else ""

    @property
    def server(self) -> str:
        """Return the server that the remedy is about."""
        if match := re.match(rf"repair ({_ADDRESS}): ", self.remedy):
            return match[1]
        return self._field(rf"^(?:WARNING|CRITICAL) +({_ADDRESS})  \w+$")

    @property
    def remedy(self) -> str:
        return self._field(r"^  Remedy: (.*)$")

    @property
    def asks_to_wait(self) -> bool:
        return "\nRunning: " in self.text or self.remedy.startswith(("none", "wait"))


def first_choice(remedy: str) -> str:
    return _OTHER_CHOICE.split(remedy)[0]


class RefusedError(Exception):
    """Raised if a command or a statement that was advised fails."""


class Dba:
    def __init__(self, site: OrdinarySite, node: ChaosNode, console: Console) -> None:
        self._site, self._node, self._console = site, node, console
        self.printed: list[str] = []
        """The output of the commands that it has run."""
        self._subject = ""
        self._actions: dict[str, Callable[[re.Match[str]], None]] = {
            _COMMAND: self._run_command,
            rf"run on ({_ADDRESS}): ((?:{_STATEMENT} ?)+)": self._run_sql,
            r"\bstart (?:it|the servers)\b": self._start,
            r"(?:put|add) (\w+) = (\w+) (?:in|to) its option file": self._edit_option_file,
            r'add ("ReplicationUser": .+?") to this cluster': self._add_account,
            r"set (RebuildProcesses)": lambda match: self._configure(
                match[1], [site.install_rebuild_script()]
            ),
        }

    def follow(self, remedy: str, server: str) -> bool:
        """Take the steps of the first choice in order, and return whether it had any. Raises RefusedError."""
        self._subject, text = self._name(server), first_choice(remedy)
        steps = [(match, action) for key, action in self._actions.items() for match in re.finditer(key, text)]
        for match, action in sorted(steps, key=lambda step: step[0].start()):
            action(match)
        return bool(steps)

    def _name(self, address: str) -> str:
        return self._site.name_of(address.rpartition(":")[0])

    def _run_command(self, match: re.Match[str]) -> None:
        command = " ".join(filter(None, match.groups()))
        succeeded, output = self._console.attempt(command.replace("REASON", "reviewed"))
        self.printed.append(output)
        if not succeeded:
            raise RefusedError(f"{command}: {output}")

    def _run_sql(self, match: re.Match[str]) -> None:
        account = self._site.accounts.replication
        text = match[2].replace("'PASSWORD'", f"'{account.password}'").replace("'USER'", f"'{account.user}'")
        try:
            self._site[self._name(match[1])].execute(*re.findall(_STATEMENT, text), timeout_seconds=30)
        except pymysql.Error as error:
            raise RefusedError(f"{match[0]}: {error}") from None

    def _add_account(self, match: re.Match[str]) -> None:
        account = self._site.accounts.replication
        filled = {"USER": account.user, "PASSWORD": account.password}
        for key, value in json.loads(f"{{{match[1]}}}").items():
            self._configure(key, filled.get(value, value))

    def _start(self, _: re.Match[str]) -> None:
        self._site.boot(self._subject)

    def _edit_option_file(self, match: re.Match[str]) -> None:
        self._site[self._subject].options[match[1].replace("_", "-")] = match[2]

    def _configure(self, key: str, value: object) -> None:
        self._node.configure(**{key: value})
        self._node.api("reload-configuration")
