"""The node under test, reached only as an operator can: through its HTTP API and its command line."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.support.nodes.node import Node, key_of, keys_of, orchestray
from tests.support.waiting import wait_until
from tests.trials.cluster import SETUP_SECONDS, Cluster
from tests.trials.evidence import Recovery, Rehearsal
from tests.trials.operations import Reply
from tests.trials.scenario import MASTER

_COMMAND = re.compile(r"(?<!if it is retired, run )`(orchestray -c [^`]+)`")  # no trial retires a server
_COMMAND_SECONDS = 60


def named_commands(text: str) -> list[str]:
    return _COMMAND.findall(text)


def named_command(text: str) -> str:
    """Return the last command in a message, which is the one that restores writes."""
    return "".join(named_commands(text)[-1:])


def _text_of(value: Any) -> str:
    """Join the strings in a JSON value. Field names are left out, because they are always present."""
    if isinstance(value, dict | list):
        return " ".join(filter(None, map(_text_of, value.values() if isinstance(value, dict) else value)))
    return value if isinstance(value, str) else ""


def give_cpu_share(node: Node) -> None:
    """Raise the node's CPU share.

    The scheduler shares CPU time by session, so all actors together would get as much as one server.
    """
    for pid in node.tracker.processes():
        with suppress(OSError):
            Path(f"/proc/{pid}/autogroup").write_text("-8")


class Console:
    """An operator's access to the node for one cluster. Servers go by their names in the scenario."""

    def __init__(self, node: Node, cluster: Cluster) -> None:
        self.replies: dict[str, Any] = {}
        """The last reply to each request, kept if the trial fails."""
        self.node, self._cluster = node, cluster
        self._earlier: set[int] = set()
        self._successors: set[str] = set()

    def call(self, route: str, *servers: str, then: str = "") -> Any:
        keys = [f"{self._cluster[name].host}/{self._cluster[name].port}" for name in servers]
        path = "/".join(filter(None, (route, *keys, then)))
        self.replies[path] = self.node.api(path, SETUP_SECONDS)
        return self.replies[path]

    def operate(self, command: str, *servers: str, dry_run: bool) -> Reply:
        keys = "/".join(f"{self._cluster[name].host}/{self._cluster[name].port}" for name in servers)
        path = f"{command}/{keys}{'?dry-run=true' * dry_run}"
        reply = self.replies[path] = self.node.get(path, _COMMAND_SECONDS)[1]
        details = reply["Details"] if isinstance(reply["Details"], dict) else {}
        text = self.with_names("; ".join([reply["Message"], *details.get("Notes", ())]))
        steps = self._steps(details["UID"]) if details.get("UID") and not dry_run else ""
        successor = self._name(details.get("SuccessorKey"))
        return Reply(reply["Code"] == "OK", text, successor, f"{_text_of(reply)} {steps}")

    def instances(self) -> dict[str, dict[str, Any]]:
        """Return the servers of all trials, by address."""
        return {
            key_of(instance["Key"]): instance for instance in self.node.api("all-instances", SETUP_SECONDS)
        }

    def discover(self) -> None:
        for name in self._cluster.servers:
            self.call("discover", name)
        path = f"cluster/{self._cluster[MASTER].key}"
        keys = {str(server.key) for server in self._cluster.servers.values()}
        wait_until(lambda: keys <= {*keys_of(self.node.try_api(path, 5) or ())}, SETUP_SECONDS, "discovery")

    def refresh(self, names: Iterable[str]) -> None:
        """Poll now, instead of waiting for the next regular poll."""
        for name in names:
            with suppress(AssertionError):  # it is down
                self.call("refresh", name)

    def manage(self, policy: str) -> None:
        """Give the cluster an alias that has this policy, and wait until the node has applied it."""
        cluster, key = self._cluster, self._cluster[MASTER].key
        self.call(f"set-cluster-alias/{key}?alias={policy}.{cluster.scenario.flavour}.{cluster.folder.name}")

        def state() -> tuple[Any, ...]:
            acknowledging = [state.acknowledges for state in cluster.states().values()]
            return self.call(f"v2/clusters/{key}/rehearsal")["Durability"], acknowledging

        def is_stable() -> bool:
            before = state()
            time.sleep(3)
            return before == state() and before[0]["Protection"] != "unrecorded"

        wait_until(is_stable, SETUP_SECONDS, "the policy is not applied")

    def with_findings(self) -> set[str]:
        return {self._name(entry["AnalyzedInstanceKey"]) for entry in self.call("replication-analysis")}

    def is_rebuilding(self, name: str) -> bool:
        return self.call("instance", name)["DowntimeReason"] == "rebuild-incomplete"

    def forget(self) -> None:
        for route in ("end-deposal", "forget"):
            for name in self._cluster.servers:
                with suppress(AssertionError, OSError):
                    self.call(route, name)

    def run(self, command: str) -> str:
        return self.attempt(command)[1]

    def attempt(self, command: str) -> tuple[bool, str]:
        """Run a command, and return whether it succeeded and what it printed."""
        environment = {**os.environ, "ORCHESTRATOR_API": f"{self.node.url}/api"}
        try:
            done = orchestray(
                *shlex.split(command)[1:], environment=environment, timeout_seconds=_COMMAND_SECONDS
            )
        except subprocess.TimeoutExpired:
            return False, f"no reply within {_COMMAND_SECONDS} s"
        return done.returncode == 0, (done.stdout + done.stderr).strip()

    def rehearsal(self) -> Rehearsal:
        reply = self.call(f"v2/clusters/{self._cluster[MASTER].key}/rehearsal")
        prevented = any(  # the block after an earlier failover ends within seconds
            obstacle["Effect"] == "prevents" and (not obstacle["EndsAt"] or obstacle["SecondsLeft"] > 5)
            for obstacle in reply["HeldBackBy"]
        )
        return Rehearsal(
            successor="" if prevented else self._name(reply["SuccessorKey"]),
            lossless=reply["Loss"]["IsLossless"],
            lost=tuple(self._name(replica["InstanceKey"]) for replica in reply["LostReplicas"]),
            will_hang=any("will hang" in note for note in reply["Notes"]),
            needs_human=any(
                loss["Outcome"] == "needs-human" and loss["Lost"] == str(self._cluster[MASTER].key)
                for loss in reply["Survival"]
            ),
            summary=self.with_names(reply["Summary"]),
        )

    def ignore_earlier_recoveries(self) -> None:
        self._earlier |= {record["Id"] for record in self._audit()}

    def recoveries(self, *, with_loss: bool = False, with_text: bool = False) -> list[Recovery]:
        return [
            Recovery(
                failed=self._name(record["AnalysisEntry"]["AnalyzedInstanceKey"]),
                successor=self._name(record["SuccessorKey"]),
                successful=record["IsSuccessful"],
                ended=bool(record["RecoveryEndTimestamp"]),
                lost=tuple(map(self._name, record["LostReplicas"])),
                errors="; ".join(record["AllErrors"]),
                **(self._reported(record["UID"]) if with_loss else {}),
                text=f"{_text_of(record)} {self._steps(record['UID'])}" if with_text else "",
            )
            for record in self._audit()
        ]

    def reasons(self) -> str:
        """Return the reasons of the problems that the analysis reports for the cluster, the master's last."""
        promoted = self._successors - {MASTER}
        found = [
            ((name in promoted, name == MASTER), "; ".join(entry["Reasons"]))
            for entry in self.call("replication-analysis")
            if (name := self._name(entry["AnalyzedInstanceKey"])) in self._cluster.servers
            and (name in {MASTER, *promoted} or entry["Analysis"] != "NoProblem")
        ]
        return "; ".join(text for _, text in sorted(found))

    def with_names(self, text: str) -> str:
        for name, server in self._cluster.servers.items():
            text = text.replace(str(server.key), f"<{name}>")
        return text

    def files(self) -> dict[str, str]:
        """Return the files to keep: the node's replies, and its log lines about this cluster."""
        output = self.node.log_text
        pairs = zip(output.splitlines(), self.with_names(output).splitlines(), strict=True)
        lines = [named for line, named in pairs if named != line]
        replies = self.with_names(json.dumps(self.replies, indent=1))
        return {"node.log": "\n".join([*lines, ""]), "replies.json": replies}

    def _audit(self) -> list[dict[str, Any]]:
        # A cluster is named after its master. The victim may have been promoted before it failed.
        scenario = self._cluster.scenario
        names = {MASTER, self._cluster.layout.master, scenario.co_master, scenario.victim} - {""}
        found = {
            record["Id"]: record
            for name in names | self._successors
            for record in self.call(f"audit-recovery/cluster/{self._cluster[name].key}") or ()
        }
        self._successors |= {self._name(record["SuccessorKey"]) for record in found.values()} - {""}
        return [found[number] for number in sorted(found.keys() - self._earlier)]

    def _steps(self, uid: str) -> str:
        return _text_of(self.call(f"audit-recovery-steps/{uid}"))

    def _reported(self, uid: str) -> dict[str, Any]:
        reply = self.call(f"v2/recoveries/{uid}")
        decisions, page = reply["Decisions"], reply["Timeline"]
        return {
            "lost_transactions": decisions[-1]["AtLeastTransactionsLost"] if decisions else 0,
            "shown_lossless": page["IsLossless"],
            "shown_outage": None if page["NoWritesMs"] is None else page["NoWritesMs"] / 1000,
        }

    def shown_state(self, server: str) -> str:
        return self.call(f"v2/clusters/{self._cluster[server].key}/tree")["Cluster"]["State"]

    def _name(self, key: Mapping[str, Any] | None) -> str:
        return self._cluster.name_of(key["Hostname"]) if key else ""
