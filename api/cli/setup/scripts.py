"""Runs the hosts' scripts through ``--via``, or else saves them for a person."""

from __future__ import annotations

import hashlib
import re
import subprocess
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from api.cli.setup.files import write_file
from api.cli.setup.options import Options
from api.cli.setup.terminal import say
from api.cli.template import read_file
from services.host.files import exists
from services.host.lookups import is_own_host
from services.model.addresses import is_plain_host
from services.planning.setup.host_scripts import HostScript, Role, render
from services.planning.setup.model import SetupError

_SCRIPT_SECONDS = 900.0
_TEST_SECONDS = 120.0
_HOST = re.compile(r"(?<!\$)\{host\}")


class Scripts:
    """Its methods raise SetupError. ``accept`` asks for approval, and ``note`` records a change."""

    def __init__(
        self, folder: Path, options: Options, accept: Callable[[], None], note: Callable[[str], None]
    ) -> None:
        self._folder, self._options, self._accept, self._note = folder, options, accept, note
        self._libraries = {name: read_file(f"deploy/setup/{name}.sh") for name in ("common", *Role)}
        self._facts: dict[str, dict[str, str]] = {}
        self._ran: dict[str, str] = {}
        self.pending: list[HostScript] = []
        """The scripts that a person has to run next."""

    @property
    def runs_them(self) -> bool:
        return bool(self._options.via)

    def path_of(self, script: HostScript) -> Path:
        return self._folder / script.name

    def install(self, scripts: Sequence[HostScript], after_each: Callable[[], None] = lambda: None) -> bool:
        """Return whether the hosts are known to have run these scripts."""
        for script in scripts:
            text = render(script, self._libraries)
            if self._options.via and self._ran.get(script.name) != text:
                self._accept()
                self._save(script, text)
                self._run(script, text)
                self._confirm(script, text)
                after_each()
            elif not self._options.via and not self._is_confirmed(script, text):
                self._save(script, text)
                self.pending += [] if script in self.pending else [script]
        return not set(map(self.path_of, scripts)) & set(map(self.path_of, self.pending))

    def offer_again(self, script: HostScript) -> None:
        """List a script whose effect is missing, although it counts as run."""
        self.pending += [] if script in self.pending else [script]

    def fact(self, script: HostScript, name: str) -> str:
        """Return what the script has reported in this run, such as the server's unit."""
        return self._facts.get(script.name, {}).get(name, "")

    def command_for(self, host: str, command: str) -> str:
        if not is_plain_host(host):
            raise SetupError(f"the host name {host!r} is not safe to put into a shell command")
        return command if is_own_host(host) else f"{_HOST.sub(host, self._options.via)} {command}"

    def test_access(self, hosts: Iterable[str], script: str) -> None:
        """Run a test that changes nothing, so that setup can refuse before its first change."""
        for host in dict.fromkeys(hosts):
            self.pipe(
                host, f"{self._libraries['common']}\n{self._libraries[Role.NODE]}\n{script}\n", _TEST_SECONDS
            )

    def pipe(self, host: str, text: str, seconds: float = _SCRIPT_SECONDS) -> list[str]:
        """Run a script on the host, and return the lines of its output."""
        command = self.command_for(host, "sh")
        try:
            done = subprocess.run(
                ["/bin/sh", "-c", f"exec {command}"],
                input=text,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=seconds,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise SetupError(
                f"`{command}` took longer than {seconds:g} s, and may still be running"
            ) from None
        if done.returncode:
            say(*(f"{host}: {line}" for line in done.stdout.splitlines() if line.startswith("changed: ")))
            why = done.stderr.strip()[-1000:] or f"`{command}` exited with status {done.returncode}"
            raise SetupError(f"on {host}: {why}")
        return done.stdout.splitlines()

    def _run(self, script: HostScript, text: str) -> None:
        facts = self._facts[script.name] = {}
        for line in self.pipe(script.host, text):
            name, _, value = line.partition(": ")
            facts[name] = value
            if name == "changed":
                self._note(f"{script.host}: {value}")
            elif name == "warning":
                say(f"{script.host}: {line}")
        self._ran[script.name] = text

    def _is_confirmed(self, script: HostScript, text: str) -> bool:
        """The flag cannot refer to a script that the person has not been given yet."""
        path, is_new = self.path_of(script), script in self.pending
        if self._options.options_installed and not is_new and exists(path) and path.read_text() == text:
            self._confirm(script, text)
        return exists(self._mark_of(script)) and self._mark_of(script).read_text() == _digest(text)

    def _confirm(self, script: HostScript, text: str) -> None:
        write_file(self._mark_of(script), _digest(text).encode(), mode=0o600)

    def _mark_of(self, script: HostScript) -> Path:
        return self._folder / f".{script.name}.done"

    def _save(self, script: HostScript, text: str) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        if not exists(path := self.path_of(script)) or path.read_text() != text:
            write_file(path, text.encode(), mode=0o600)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
