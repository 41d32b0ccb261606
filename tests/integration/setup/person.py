"""A DBA who runs ``orchestray setup``, and does what it leaves to a person."""

import json
import os
import pty
import re
import select
import signal
import subprocess
import time
from collections import Counter

from services.config import load
from services.config.environment_file import read_environment
from services.host.ports import free_port
from tests.integration.api.bare_clusters import STEP, execute_step
from tests.integration.api.check_command import add_options
from tests.support.nodes.node import ORCHESTRAY, orchestray
from tests.support.waiting import MARGIN

ADMIN_PASSWORD = "The-4dmin's;pass#word"
_PROGRESS = re.compile(r"(127\.0\.0\.\d+:\d+|/\S+\.json): ")


class Person:
    def __init__(self, topology, folder, client=None):
        self.topology, self.folder, self.client = topology, folder, client
        self.config, self.admin_file = folder / "etc" / "orchestray.conf.json", folder / "admin.cnf"
        self.printed, self._kills = [], Counter()
        self.admin_file.write_text(f'[client]\nuser = dba\npassword = "{ADMIN_PASSWORD}"\n')
        (password_file := folder / "replication").write_text(f"{topology.accounts.replication.password}\n")
        self.answers = [
            *("--yes", "--no-replica-writes", "--gtid-workload-tested", "--on-last-replica-lost", "continue"),
            *("--replication-password-file", str(password_file)),
            *("--administrators", "orchestray"),  # the sandbox's account, beside the node's
        ]
        for server in topology.servers:
            run_unlogged(
                server,
                f'CREATE USER dba IDENTIFIED BY "{ADMIN_PASSWORD}"',
                "GRANT ALL ON *.* TO dba WITH GRANT OPTION",
            )

    def words(self, *flags):
        places = "--config", str(self.config), "--admin-file", str(self.admin_file)
        return ["setup", str(self.topology.master.key), *places, "--account", "node", *flags]

    def run(self, *flags):
        return self._note(orchestray(*self.words(*flags), command_prefix=["setsid"], timeout_seconds=300))

    def run_killed(self, *flags):
        """Kill each run as it announces a change after its first, until one ends by itself."""
        for _ in range(100):
            with subprocess.Popen(
                [ORCHESTRAY, *self.words(*flags)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            ) as process:
                lines = []
                for line in process.stdout:
                    lines.append(line)
                    if self._is_due(lines):
                        process.kill()
            done = self._note(subprocess.CompletedProcess([], process.returncode, "".join(lines), ""))
            if done.returncode >= 0:
                return done
        raise AssertionError(f"setup makes no progress:\n{self.printed[-1]}")

    def _is_due(self, lines):
        """Some steps repeat an earlier one, so each is interrupted only as often as gtid_mode is raised."""
        changes = list(filter(_PROGRESS.match, lines))
        if not changes[1:] or changes[-1] is not lines[-1] or self._kills[lines[-1]] >= 3:
            return False
        self._kills[lines[-1]] += 1
        return True

    def _note(self, done):
        self.printed.append(done.stdout + done.stderr)
        (self.folder / "setup.log").write_text("\n".join(self.printed))
        assert not [secret for secret in self.secrets() if secret in self.printed[-1]]
        return done

    def secrets(self):
        file = self.config.with_name("secrets.env")
        saved = read_environment(file).values() if file.exists() else ()
        return [ADMIN_PASSWORD, self.topology.accounts.replication.password, *saved]

    def complete(self, *flags, run=None):
        """Follow the printed steps until only those for the node's host are left."""
        named = []
        for _ in range(6):
            installed = self._option_files()
            done = (run or self.run)(*self.answers, *flags, *named)
            assert done.returncode in (0, 3), done.stdout + done.stderr
            is_confirmed, named = named and installed == self._option_files(), self.follow(done.stdout)
            if is_confirmed and "Stopped" not in done.stdout and "each database host" not in done.stdout:
                return done
        raise AssertionError(f"setup keeps naming steps:\n{self.printed[-1]}")

    def _option_files(self):
        return {path: path.read_text() for path in self.config.with_name("servers").glob("*.cnf")}

    def follow(self, output):
        """Return the flag for the next run. The servers have no hosts of their own, so no script is run."""
        servers = {str(server.key): server for server in self.topology.servers}
        for server in servers.values():
            if (
                file := self.config.with_name("servers") / f"{str(server.key).replace(':', '_')}.cnf"
            ).exists():
                add_options(server, file.read_text().splitlines()[1:])
        for names, text, block in STEP.findall(
            re.split("Stopped, because|Left for you|$", output.partition("Still open")[0], maxsplit=1)[1]
        ):
            for name in filter(None, names.split(", ")):
                execute_step(servers[name], text, [line.strip() for line in block.splitlines()], self.client)
        return ["--options-installed"]

    def finishes(self, *flags):
        """Return whether a run has carried out all its steps. Those for the hosts may be left."""
        done = self.run(*flags)
        return done.returncode in (0, 3) and "Stopped" not in done.stdout

    def write_configuration(self, **keys):
        self.config.parent.mkdir(exist_ok=True)
        node = {"BackendDB": "sqlite", "SQLite3DataFile": str(self.folder / "orchestray.db")}
        self.config.write_text(json.dumps(node | {"ListenAddress": f"127.0.0.1:{free_port()}"} | keys))

    def replication_password(self):
        loaded = load([self.config]).settings
        return next(iter(loaded.ClusterSettings.values()))["ReplicationPassword"].reveal()

    def settings(self):
        return json.loads(self.config.read_text())

    def check(self, *flags):
        return orchestray("check", "--config", str(self.config), *flags)

    def state(self):
        """Return what a run could change: the node's files, and each server's variables and accounts."""
        files = {path: path.read_bytes() for path in self.config.parent.rglob("*") if path.is_file()}
        return files, [_state_of(server) for server in self.topology.servers]


def _state_of(server):
    variables = {row["Variable_name"]: row["Value"] for row in server.query("SHOW GLOBAL VARIABLES")}
    changing = re.compile(r"gtid_(executed|owned|\w+_pos|binlog_state)")
    accounts = server.query("SELECT User, Host, authentication_string FROM mysql.user ORDER BY 1, 2")
    return {name: value for name, value in variables.items() if not changing.match(name)}, accounts


def at_terminal(words, answers):
    """Run the command on a terminal. Return its output, once each question has come in the given order."""
    pid, terminal = pty.fork()
    if not pid:
        os.execv(ORCHESTRAY, [ORCHESTRAY, *words])
    output, pending, seen, deadline = "", list(answers), 0, time.monotonic() + 60 * MARGIN
    try:
        while select.select([terminal], [], [], max(0, deadline - time.monotonic()))[0]:
            try:
                output += os.read(terminal, 65536).decode()
            except OSError:  # the command has ended
                break
            if pending and pending[0][0] in output[seen:] and output.endswith(" "):
                seen = len(output)
                os.write(terminal, f"{pending.pop(0)[1]}\n".encode())
    finally:
        os.close(terminal)
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    assert not pending, output
    return output


def run_unlogged(server, *statements):
    is_locked = bool(
        server.query("SHOW GLOBAL VARIABLES WHERE Variable_name = 'super_read_only' AND Value = 'ON'")
    )
    unlock, lock = (["SET GLOBAL super_read_only = " + value] * is_locked for value in ("OFF", "ON"))
    server.execute("SET SESSION sql_log_bin = 0", *unlock, *statements, *lock)


def assert_refused(person, *flags, saying):
    before, done = person.state(), person.run(*flags)
    assert done.returncode == 1 and re.search(saying, done.stderr, re.DOTALL), done.stdout + done.stderr
    assert done.stderr.endswith("Nothing was changed.\n") and person.state() == before
