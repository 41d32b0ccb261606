"""The DBA's use of the node: starting and stopping it, reading its findings, and running their commands."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from tests.chaos.node import ChaosNode
from tests.support.changes.healing import EXAMPLE
from tests.support.nodes.node import START_SECONDS, key_of
from tests.support.waiting import wait_until
from tests.trials.console import Console, give_cpu_share, named_commands
from tests.trials.evidence import Command
from tests.trials.walks import rows
from tests.trials.walks.evidence import Moment
from tests.trials.walks.observer import UNREACHABLE
from tests.trials.walks.procedures import NEEDS_ACCEPT_LOSS
from tests.trials.walks.site import Site

_API_SECONDS = 5
_WATCH_SECONDS = 0.6
_READ_ONLY_COMMANDS = {"operation", "operations", "locate-gtid-errant"}
_CHOOSE_A_MASTER = {"set-writeable", "force-master-failover", "force-master-takeover", "recover"}


class Operator:
    def __init__(self, site: Site, node: ChaosNode) -> None:
        self.console = Console(node, site)
        self.is_node_up = False
        self.pauses = 0
        self.downtimed: set[str] = set()
        self._site, self._node = site, node
        self._postponed: list[str] = []
        self._refused: set[str] = set()

    # The node

    def stop_node(self, *, cleanly: bool) -> None:
        if not self.is_node_up:
            return
        self._site.note(f"{'stop' if cleanly else 'kill'} the node")
        self.is_node_up = False
        if not cleanly:
            self._node.tracker.kill_all()
        self._node.destroy()

    def start_node(self) -> None:
        if self.is_node_up:
            return
        self._site.note("start the node")
        self._node.start_again()
        give_cpu_share(self._node)
        wait_until(lambda: self._node.leads, START_SECONDS, lambda: self._node.log_text)
        self._site.note("the node leads")
        self.is_node_up = True
        while self._postponed:
            self.end_pause(self._postponed.pop())

    # Commands

    def run(self, command: str) -> tuple[bool, str]:
        """Run a whole ``orchestray -c`` command, and return whether it succeeded and what it printed."""
        site, observer = self._site, self._site.observer
        target = self._target(command)
        began = time.monotonic()
        # With --accept-loss the DBA gives up the rows that are in no binary log, and so cannot be saved.
        accepts_loss = target and " rebuild " in command and "--accept-loss" in command
        given_up = observer.unsaveable(target) if accepts_loss else frozenset()
        site.note(f"$ {command}")
        observer.command = command
        observer.intervene(*[target] * (bool(target) and "semi-sync" in command))
        succeeded, output = self.console.attempt(command)
        time.sleep(0.3)  # the observer has yet to read the general log
        observer.command = ""
        site.note(f"  {'ok' if succeeded else 'failed'}: {output[:1500]}")
        if succeeded:
            observer.give_up(given_up, began)
        if succeeded and " follow-promotion " in command:
            observer.followed(self._successor(command))
        return succeeded, output

    def run_command(self, words: str) -> bool:
        """Run ``orchestray -c`` with these words, unless the node is down."""
        return self.is_node_up and self.run(f"orchestray -c {words}")[0]

    def begin_pause(self, words: str) -> bool:
        has_begun = self.run_command(words)
        self.pauses += has_begun
        if has_begun and words.startswith("begin-downtime"):
            self.downtimed.add(self._target(words))
        return has_begun

    def end_pause(self, words: str) -> None:
        if words.startswith("end-downtime"):
            self.downtimed.discard(self._target(words))
        if self.is_node_up:
            succeeded, output = self.run(f"orchestray -c {words}")
            for command in () if succeeded else named_commands(output):
                self.run(command)
            self.pauses -= 1
        else:
            self._postponed.append(words)

    def _target(self, command: str) -> str:
        return next(
            (name for name, server in self._site.servers.items() if f"-i {server.key}" in command), ""
        )

    def _successor(self, command: str) -> str:
        return next(
            (name for name, server in self._site.servers.items() if f"-d {server.key}" in command), ""
        )

    # Findings

    def observe(self) -> Moment:
        """Watch the clients for a moment, and return the true state of the cluster."""
        site, since = self._site, time.monotonic()
        time.sleep(_WATCH_SECONDS)
        states = site.observer.read_states()
        site.split_off -= {name for name, state in states.items() if state.io_running}
        site.split_off -= {name for name, state in states.items() if state.writable}
        return Moment(
            at=time.monotonic(),
            states=states,
            committing=frozenset(site.clients.committing(since)),
            absent=frozenset(site.servers.keys() - states.keys() | site.strangers),
            split_off=frozenset(site.split_off),
            incomplete=self._with_empty_myisam_table(states),
            is_hindered=bool(site.cuts or self.pauses or not self.is_node_up or self.is_node_busy()),
        )

    def _with_empty_myisam_table(self, names: Iterable[str]) -> frozenset[str]:
        found = {}
        for name in names if self._site.walk.schema == "MyISAM" else ():
            with suppress(*UNREACHABLE):
                found[name] = rows.in_tables(self._site[name], [rows.MYISAM])
        return frozenset(name for name, held in found.items() if not held and any(found.values()))

    def is_node_busy(self) -> bool:
        return any(operation["State"] == "running" for operation in self._get_list("operations"))

    def incomplete_copies(self) -> set[str]:
        return {str(key_of(key)) for key in self._get_list("tagged?tag=incomplete-copy")}

    def unfinished_rebuilds(self) -> set[str]:
        downtimed = self._get_list("downtimed")
        return {
            str(key_of(instance["Key"]))
            for instance in downtimed
            if instance["DowntimeReason"] == "rebuild-incomplete"
        }

    def hook_targets(self) -> set[str]:
        """Return the servers whose data a rebuild hook is replacing."""
        targets = set()
        for pid, title in self._node.tracker.processes().items() if self._site.is_mariadb else ():
            with suppress(OSError):
                environment = Path(f"/proc/{pid}/environ").read_text() if EXAMPLE.name in title else ""
                targets |= set(map(self._site.name_of, re.findall("ORC_REBUILD_HOST=([^\0]+)", environment)))
        return targets

    def is_copying(self, since: float) -> bool:
        return self._site.observer.cloned_at > since or bool(self.hook_targets())

    def findings(self) -> list[str]:
        """Return the reasons of the analysis, and the errors of the last recovery."""
        found = [
            f"{entry['Analysis']} {key_of(entry['AnalyzedInstanceKey'])}: {reason}"
            for entry in self._get_list("replication-analysis")
            for reason in entry["Reasons"] or [" ".join(entry["StructureAnalysis"] or ())]
        ]
        last = max(self._get_list("audit-recovery"), key=lambda record: record["Id"], default={})
        return found + [f"last recovery: {error}" for error in last.get("AllErrors") or () if error]

    def _get_list(self, path: str) -> list[dict]:
        return (self.is_node_up and self._node.try_api(path, _API_SECONDS)) or []

    def follow_advice(self, moment: Moment) -> list[Command]:
        """Run the commands that findings name until one succeeds, and return those that were run."""
        findings = self.findings()
        # The last command of a message restores writes, and the master's messages come first.
        named = [command for text in findings for command in reversed(named_commands(text))]
        named.sort(key=self._priority)
        wanted = [
            candidate
            for candidate in dict.fromkeys(named)
            if candidate not in self._refused and self._is_sensible(candidate, moment)
        ]
        for text in findings if wanted else ():
            self._site.note(f"finding: {text}")
        tried = []
        for command in wanted:
            succeeded, output = self.run(command)
            if not succeeded and (self._drop_databases(command, output) or self._reload(command, output)):
                succeeded, output = self.run(command)
            if not succeeded and " rebuild " in command and NEEDS_ACCEPT_LOSS in output:
                succeeded, output = self.run(f"{command} --accept-loss")
            tried.append(Command(time.monotonic(), self.console.with_names(command), output))
            self._refused.add(command)
            if succeeded:
                self._refused = {command}
                break
        return tried

    def _drop_databases(self, command: str, refusal: str) -> bool:
        """Drop the databases that a refused rebuild names, if the DBA has emptied their server."""
        site, target = self._site, self._target(command)
        named = re.search(r"drop them first \((.+?)\)", refusal)
        if named is None or target in site.strangers or site.observer.copies([target]):
            return False
        site.note(f"on {target}: drop {named[1]}")
        site.as_admin(
            target,
            "SET SESSION sql_log_bin = 0",
            *(f"DROP DATABASE `{database}`" for database in named[1].split(", ")),
        )
        return True

    def _reload(self, command: str, refusal: str) -> bool:
        """Reload the MyISAM table on the master, if a refused rebuild says that its target has the rows."""
        site, master = self._site, self._site.observer.master
        if "reload them on the master" not in refusal:
            return False
        site.note(f"on {master}: reload {rows.MYISAM}")
        with suppress(*UNREACHABLE):
            held = rows.in_tables(site[self._target(command)], [rows.MYISAM])
            site.as_admin(master, "SET SESSION sql_log_bin = 0", rows.insert(rows.MYISAM, held))
            return True
        return False

    def forget_refusals(self) -> None:
        self._refused.clear()

    def _priority(self, command: str) -> tuple[bool, bool]:
        """Return a sort key. A split-off or emptied server is made writable only as a last resort."""
        site, target = self._site, self._target(command)
        return " set-writeable " in command and target in site.split_off, target != site.observer.master

    def _is_sensible(self, command: str, moment: Moment) -> bool:
        """Return whether a DBA who sees the servers would run the command. A DBA never creates a second
        master.
        """
        name = command.split()[2]
        if name in _CHOOSE_A_MASTER:
            master = moment.states.get(self._site.observer.master)
            is_hidden = self._site.observer.master in self._site.observer.cut_off
            return (
                not moment.committing
                and not is_hidden
                and not (name == "set-writeable" and master and master.writable)
            )
        if name == "follow-promotion":
            new = self._successor(command)
            has_rival = any(state.writable for name, state in moment.states.items() if name != new)
            return new == self._site.observer.master or not has_rival
        if name == "disable-semi-sync-master":
            target = moment.states.get(self._target(command))
            if target is not None and target.source and not target.writable:
                return True  # it only blocks the SQL thread there
            return target is not None and target.writable and not moment.committing
        return name not in _READ_ONLY_COMMANDS
