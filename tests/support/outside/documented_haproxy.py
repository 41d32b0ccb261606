"""HAProxy with the configuration from the documentation or the template, adapted to the test's addresses."""

from __future__ import annotations

import os
import re
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from services.host.ports import free_port, is_free
from services.sandbox.processes import spawn
from tests.support.waiting import wait_until

_DOCUMENTATION = Path(__file__).parents[3] / "docs"
_START_SECONDS = 10


def _template_section(listener: str) -> str:
    """Return a listener of the template so that it runs alone, with host names as addresses, or ""."""
    # The trials import this module, and must not load the product's decision code.
    from services.integrations.proxies.haproxy_configuration import without_cut_off_rule

    text = (_DOCUMENTATION.parent / "deploy" / "haproxy" / "routing.cfg").read_text()
    text = without_cut_off_rule(text)  # it needs the other sections
    names = f"{listener}|writer-pause" if listener == "orders-writer" else listener
    text = "".join(re.findall(rf"(?m)^\w+ (?:{names})\n(?: .*\n)+", text))
    text = re.sub(r"192\.0\.2\.2(\d)", r"orc-\1.example.com", text).replace("192.0.2.1", "db")
    return re.sub(" +use_backend .*\n", "", text).replace(":3305", f":{free_port()}")


def _documented_section(listener: str) -> str:
    """Return the section ``listen <listener>`` from the documentation."""
    wanted, found = f"    listen {listener}", []
    lines = (line for page in sorted(_DOCUMENTATION.rglob("*.md")) for line in page.read_text().splitlines())
    for line in lines:
        if line == wanted or (found and line.startswith("        ")):
            found.append(line.removeprefix("    "))
        elif found:
            break
    assert found, f"{_DOCUMENTATION} shows no listener {listener}"
    return "\n".join(found) + "\n"


class HAProxyProcess:
    """A running HAProxy, whose configuration ``text`` listens on ``port``."""

    def __init__(self, folder: Path, name: str, text: str, port: int, flags: Sequence[str] = ()) -> None:
        program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin")
        if program is None:
            if os.environ.get("CI") == "true":
                raise AssertionError("there is no haproxy: scripts/install-test-packages")
            pytest.skip("there is no haproxy on PATH (Debian: haproxy)")
        self.port = port
        self._log = folder / f"{name}.log"
        file = folder / f"{name}.cfg"
        # Only root can change the user.
        file.write_text(re.sub(r" +(user|group) haproxy\n", "", text) if os.geteuid() else text)
        self._process = spawn(
            [program, "-f", str(file), "-db", *flags], log=self._log, directory=folder, die_with_parent=True
        )
        try:
            wait_until(
                lambda: not self._is_running or not is_free(self.port), _START_SECONDS, lambda: self.log_text
            )
            assert self._is_running, self.log_text
        except AssertionError:
            self.stop()
            raise

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def _is_running(self) -> bool:
        return self._process.poll() is None

    @property
    def log_text(self) -> str:
        return self._log.read_text(errors="replace") if self._log.exists() else ""

    def stop(self) -> None:
        if self._is_running:
            os.killpg(self.pid, signal.SIGKILL)  # with the workers, if it is a master process
        self._process.wait(10)


class HAProxy(HAProxyProcess):
    """One listener. ``replaced`` must map each of its addresses to a test address."""

    def __init__(self, folder: Path, listener: str, bind: str, replaced: Mapping[str, str]) -> None:
        port, text = free_port(), _template_section(listener) or _documented_section(listener)
        for old, new in {bind: f"bind 127.0.0.1:{port}", **replaced}.items():
            assert old in text, (old, text)
            text = text.replace(old, new)
        assert "example.com" not in text, text
        super().__init__(folder, listener, text, port)
