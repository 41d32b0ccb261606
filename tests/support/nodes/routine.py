"""Routine operations on a running service, done with the commands and in the order that the manual gives."""

import os
import secrets
import shutil
import threading
import time
from contextlib import contextmanager
from itertools import pairwise

from tests.support.hosts.certificates import Authority
from tests.support.nodes.node import orchestray
from tests.support.waiting import wait_until

_HEALTHY_SECONDS = 90
_CHECK_SECONDS = 0.02


def member_of(node):
    return node.settings["RaftBind"]


def raft_command(node, *words):
    """Run ``orchestray raft`` against this node."""
    login = ()
    if node.http_password:
        login = ("-b", f"{node.settings['HTTPAuthUser']}:{node.http_password}")
    environment = {**os.environ, "ORCHESTRATOR_API": f"{node.url}/api"}
    return orchestray("raft", *words, *login, environment=environment, timeout_seconds=120)


def offline_command(node, *words):
    """Run a command that works on the node's files, on its host, and return its output."""
    done = orchestray(
        *map(str, words),
        "--config",
        str(node.config),
        timeout_seconds=120,
        command_prefix=node.command_prefix,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def empty_disk(node):
    for path in (*node.folder.glob("orchestray.db*"), node.folder / "raft"):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


class Routine:
    """Runs routine operations on ``nodes``, a list that it changes in place.

    ``new_node`` must return a raft node that has not been started.
    """

    def __init__(self, nodes, folder, new_node=None, start=lambda node: node.start()):
        self.nodes, self.former = nodes, []
        self.stopped = set()
        """The nodes that an operation has stopped, or has not added yet."""
        self._folder, self._new_node, self._start_node = folder, new_node, start
        self._authority = None

    @property
    def has_raft(self):
        return bool(self.nodes[0].settings.get("RaftEnabled"))

    def leader(self):
        return wait_until(
            lambda: next((node for node in self.nodes if node.leads), None), 60, self.diagnostics
        )

    def diagnostics(self):
        return "\n".join(f"--- {node.url}: {_health(node)}\n{node.log_text[-2500:]}" for node in self.nodes)

    def wait_healthy(self, *nodes):
        for node in nodes or self.nodes:
            wait_until(lambda node=node: node.try_api("health", 5), _HEALTHY_SECONDS, self.diagnostics)

    def stop(self, node):
        self.stopped.add(node)
        node.destroy()

    def start(self, node):
        self._start_node(node)
        self.stopped.discard(node)

    # Members

    def add(self):
        node = self._start_new_member()
        self._run_raft_command("add", member_of(node))
        self.nodes.append(node)
        return node

    def remove(self, node):
        self._run_raft_command("remove", member_of(node))
        self._retire(node)

    def replace(self, old, *, is_dead):
        if is_dead:
            self.stopped.add(old)
            old.tracker.kill_all()
        new = self._start_new_member()
        self._run_raft_command("replace", member_of(old), member_of(new), besides=old)
        self.nodes.append(new)
        self._retire(old)
        return new

    def hand_over(self, to, asked):
        asked.api(f"raft-yield/{member_of(to)}")
        wait_until(lambda: to.leads, 20, self.diagnostics)

    def _start_new_member(self):
        node, model = self._new_node(), self.nodes[0]
        members = [member_of(member) for member in (*self.nodes, node)]
        node.configure(RaftNodes=members, RaftSecret=model.settings["RaftSecret"])
        if self._authority is not None:
            self._give_certificate(node, self._authority.file.read_bytes())
        self.former.append(node)
        self.start(node)
        return node

    def _retire(self, node):
        self.nodes.remove(node)
        self.former.append(node)
        self.stop(node)

    def _run_raft_command(self, *words, besides=None):
        asked = next(node for node in self.nodes if node is not besides and node not in self.stopped)
        done = raft_command(asked, *words)
        assert done.returncode == 0, f"raft {' '.join(words)}: {done.stderr}\n{self.diagnostics()}"

    # Disasters

    def back_up(self, node):
        file = self._folder / f"backup-{secrets.token_hex(4)}"
        offline_command(node, "backup", file)
        return file

    def restore(self, file, on):
        for node in self.nodes:
            self.stop(node)
        offline_command(on, "restore", file, "--replace")
        self._restart_from(on)

    def recover(self, survivor):
        """Kill all other members, recover raft on the survivor, and add them back with empty disks."""
        for node in self.nodes:
            if node is not survivor:
                self.stopped.add(node)
                node.tracker.kill_all()
        self.stop(survivor)
        offline_command(survivor, "raft", "recover")
        self._restart_from(survivor)

    def _restart_from(self, first):
        self.start(first)
        self.wait_healthy(first)
        for node in [node for node in self.nodes if node is not first]:
            if self.has_raft:
                node.destroy()
                empty_disk(node)
            self._start_node(node)
            if self.has_raft:
                self._run_raft_command("add", member_of(node))
            self.stopped.discard(node)

    # Rotations

    def rotate_secret(self):
        old, new = self.nodes[0].settings["RaftSecret"], secrets.token_hex(16)
        for first, second in ((old, new), (new, old), (new, None)):
            for node in self.nodes:
                node.configure(RaftSecret=first, RaftSecondSecret=second)
                node.api("reload-configuration")

    def use_tls(self):
        """Give every node a certificate. Call this before the nodes start."""
        self._authority = Authority(self._folder / "authority")
        for node in self.nodes:
            self._give_certificate(node, self._authority.file.read_bytes())

    def rotate_certificates(self):
        """Move to a new authority: trust both, replace the certificates, then trust only the new one."""
        old = self._authority.file.read_bytes()
        self._authority = Authority(self._folder / f"authority-{secrets.token_hex(4)}")
        new = self._authority.file.read_bytes()
        for trusted, is_reissued in ((old + new, False), (old + new, True), (new, False)):
            for node in self.nodes:
                if is_reissued:
                    self._give_certificate(node, trusted)
                (node.folder / "ca.pem").write_bytes(trusted)
                node.api("reload-configuration")

    def _give_certificate(self, node, trusted):
        issued = self._authority.files(member_of(node).partition(":")[0])
        (node.folder / "ca.pem").write_bytes(trusted)
        node.configure(
            RaftSSLCertFile=str(shutil.copy(issued.certificate, node.folder / "raft.crt")),
            RaftSSLPrivateKeyFile=str(shutil.copy(issued.key, node.folder / "raft.key")),
            RaftSSLCAFile=str(node.folder / "ca.pem"),
        )

    # Releases

    def install(self, node, release):
        """Restart the node with the code in the folder ``release``, or with this checkout's for None.

        Raft members of 0.6.0 cannot connect to later ones, so only those of the majority become healthy.
        """
        self.stop(node)
        node.release = release
        self.start(node)
        same = [other for other in self.nodes if other.release == release]
        majority = max(same, [other for other in self.nodes if other not in same], key=len)
        self.wait_healthy(*(majority if self.has_raft else self.nodes))


def _health(node):
    try:
        return node.get("health", 2)
    except OSError as error:
        return error


@contextmanager
def times_without_leader(nodes):
    """Measure how long no node is the leader, by polling the nodes while the block runs.

    Yield a list that is filled on exit with the seconds between consecutive polls that found a leader.
    """
    seen, gaps, done = [time.monotonic()], [], threading.Event()

    def check_leaders():
        last = nodes[0]
        while not done.wait(_CHECK_SECONDS):
            if found := next((node for node in (last, *nodes) if node.leads_within(1)), None):
                last = found
                seen.append(time.monotonic())

    thread = threading.Thread(target=check_leaders)
    thread.start()
    try:
        yield gaps
    finally:
        done.set()
        thread.join()
        seen.append(time.monotonic())
        gaps += [later - earlier for earlier, later in pairwise(seen)]
