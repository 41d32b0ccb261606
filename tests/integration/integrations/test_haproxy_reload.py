"""A reload of HAProxy keeps the writer while no node leads, and a start never uses a saved state."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import socketserver
import subprocess
import threading
import time

import pytest

from services.host.ports import LOOPBACK
from services.integrations.proxies.haproxy_configuration import AgentNode, ProxiedCluster, fill_template
from services.model.keys import InstanceKey
from tests.support.folders import short_directory
from tests.support.outside.filled_haproxy import LocalHAProxy
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(shutil.which("socat") is None, reason="there is no socat")
_FILES = ROOT / "deploy" / "haproxy"
_UNSURE = "?"


@contextlib.contextmanager
def listening(reply):
    """Serve each connection with ``reply``, and yield the address."""
    with socketserver.ThreadingTCPServer((LOOPBACK, 0), lambda link, *_: reply(link)) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield InstanceKey(LOOPBACK, server.server_address[1])
        server.shutdown()


class Site:
    """Two servers that say their names, and an agent that replies only while it has a ``writer``."""

    def __init__(self, stack, folder):
        self.writer, self.state, self._stack, self._folder = None, folder / "state", stack, folder
        self.state.mkdir()
        self.servers = {
            name: stack.enter_context(listening(lambda link, name=name: link.sendall(name.encode())))
            for name in ("a", "b")
        }
        nodes = [AgentNode(stack.enter_context(listening(self._answer)), 0)]
        cluster = ProxiedCluster("shop", list(self.servers.values()), 3306, False)
        self._text = fill_template((_FILES / "routing.cfg").read_text(), [cluster], nodes)

    def _answer(self, link):
        with contextlib.suppress(OSError):
            request, writer = link.recv(512).decode(), self.writer
            if writer == _UNSURE:
                link.sendall(b"\n")
            elif writer is not None:
                link.sendall(b"ready up\n" if f"writer {self.servers[writer]} " in request else b"down\n")

    def start(self):
        """Start HAProxy with a master process, as its systemd unit does."""
        self.proxy = LocalHAProxy(self._folder, self._text, ("-W",))
        self._stack.callback(self.proxy.stop)

    def reload(self, *command):
        unit = (_FILES / "reload.conf").read_text().replace("$MAINPID", str(self.proxy.pid))
        words = command or re.findall(r"haproxy-reload /bin/(kill .*)", unit)
        return subprocess.run(
            [_FILES / "reload", "sh", "-c", *words], capture_output=True, text=True, timeout=60, check=False
        )

    def reached(self, seconds=1.0):
        with (
            contextlib.suppress(OSError),
            socket.create_connection((LOOPBACK, self.proxy.port), seconds) as link,
        ):
            return link.recv(1).decode()
        return ""

    def elect(self, writer):
        self.writer = writer
        wait_until(lambda: self.reached() == writer, 10, lambda: self.proxy.log_text)

    def stop_node(self):
        self.writer = None
        time.sleep(0.2)  # a reply may be on its way


@pytest.fixture
def site(monkeypatch):
    with contextlib.ExitStack() as stack:
        folder = short_directory()
        stack.callback(shutil.rmtree, folder)
        site = Site(stack, folder)
        monkeypatch.setenv("HAPROXY_STATE_DIR", str(site.state))
        site.start()
        site.elect("a")
        yield site


def test_the_writer_survives_reloads_and_the_agent_still_overrides_it(site):
    site.elect("b")  # the former master comes first in the listener
    site.stop_node()
    for _ in range(2):
        done = site.reload()
        assert (done.returncode, done.stderr) == (0, "")
        assert not (site.state / "servers").exists()
        assert {site.reached(5) for _ in range(5)} == {"b"}, site.proxy.log_text
    site.elect("a")
    site.elect("b")


@pytest.mark.parametrize("writer", [None, _UNSURE])
def test_the_check_of_the_cut_off_rule_does_not_bring_back_a_former_master(site, writer):
    site.elect("b")
    site.writer = writer
    time.sleep(3)  # longer than that check needs to rise
    assert site.reached(5) == "b", site.proxy.log_text


def test_a_start_after_a_failed_reload_has_no_writer(site):
    site.stop_node()
    assert site.reload("exit 7").returncode == 7
    site.proxy.stop()
    site.start()
    assert site.reached() == ""


def test_if_saving_fails_the_reload_happens_without_an_earlier_file(site):
    site.stop_node()
    site.reload(f"cp {site.state}/servers {site.state}/earlier; exit 1")
    (site.state / "earlier").rename(site.state / "servers")
    (site.state / "socket").unlink()
    done = site.reload()
    assert (done.returncode, "was not saved" in done.stderr) == (0, True)
    wait_until(lambda: site.reached() == "", 10, lambda: site.proxy.log_text)
