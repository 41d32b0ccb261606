"""The expected output of ``orchestray -c`` for a healthy live topology of any flavour."""

from __future__ import annotations

import re
from collections.abc import Iterator

from api.cli.client.commands import COMMANDS
from services.sandbox.server import MySQLServer
from tests.support.nodes.live_routes import run_client_in_process, sorted_keys
from tests.support.nodes.node import WatchedCluster

Printed = tuple[tuple[str, ...], list[str]]

CHANGING_COMMANDS = {
    "move-equivalent": ("-i {leaf} -d {master}", "{leaf}<{master}"),
    "relocate": ("-i {leaf} -d {master}", "{leaf}<{master}"),
    "relocate-replicas": ("-i {two} -d {master}", "{leaf}"),
    "move-below": ("-i {one} -d {two}", "{one}<{two}"),
    "move-gtid": ("-i {leaf} -d {master}", "{leaf}<{master}"),
    "move-replicas-gtid": ("-i {two} -d {master}", "{master}"),
    "move-up": ("-i {leaf}", "{leaf}<{master}"),
    "move-up-replicas": ("-i {two}", "{leaf}"),
    "repoint": ("-i {leaf} -d {two}", "{leaf}<{two}"),
    "repoint-replicas": ("-i {two}", "{leaf}"),
    "take-master": ("-i {leaf}", "{leaf}<{master}"),
    "take-siblings": ("-i {one}", "{one}<{master}"),
    "stop-replica": ("-i {leaf}", "{leaf}"),
    "start-replica": ("-i {leaf}", "{leaf}"),
    "restart-replica": ("-i {leaf}", "{leaf}"),
    "disable-gtid": ("-i {leaf}", "{leaf}"),
    "stop-replica-nice": ("-i {leaf}", "{leaf}"),
    "reset-replica": ("-i {leaf}", "{leaf}"),
    "change-master-credentials": ("-i {leaf}", "{leaf}"),
    "detach-replica": ("-i {leaf}", "{leaf}"),
    "detach-replica-master-host": ("-i {leaf}", "{leaf}"),
    "enable-semi-sync-master": ("-i {master}", "{master}"),
    "disable-semi-sync-master": ("-i {leaf}", "{leaf}"),
    "enable-semi-sync-replica": ("-i {leaf}", "{leaf}"),
    "disable-semi-sync-replica": ("-i {leaf}", "{leaf}"),
    "delay-replication": ("-i {leaf} -S 1", "1"),
    "flush-binary-logs": ("-i {leaf}", "{leaf}"),
    "set-read-only": ("-i {leaf}", "{leaf}"),
    "set-writeable": ("-i {leaf}", "{leaf}"),
    "graceful-master-takeover": ("-a {master} -d {one}", "{one}"),
    "graceful-master-takeover-auto": ("-i {leaf} -d {one}", "{one}"),
    "force-master-takeover": ("-i {leaf} -d {one}", "{one}"),
}
"""The options and output of each command that changes servers.

``one`` and ``two`` are the master's replicas, and ``leaf`` is a replica of ``two``.
"""

REFUSED_COMMANDS = {
    "match": "-i {leaf} -d {master}", "match-up": "-i {leaf}", "match-up-replicas": "-i {leaf}",
    "make-co-master": "-i {leaf}", "rejoin": "-i {leaf}", "rebuild": "-i {master} --confirm",
    "enable-gtid": "-i {master}", "promote-standby": "-i {leaf}", "rewind": "-i {leaf} --confirm",
    "reattach-replica": "-i {leaf}", "reattach-replica-master-host": "-i {leaf}", "skip-query": "-i {leaf}",
    "gtid-errant-reset-master": "-i {leaf}", "gtid-errant-inject-empty": "-i {leaf}",
    "purge-binary-logs": "-i {leaf} -n none.000001",
    "last-pseudo-gtid": "-i {leaf}", "reconnect-replicas": "-i {leaf}",
}  # fmt: skip
"""The options of each command that is refused, with a reason, on a healthy topology."""


_REFUSAL = re.compile(r"\b(not|no|unknown|cannot be rebuilt|SQL thread is running)\b")
_STOPS = (("STOP", "IO"), ("STOP", "SQL"))
_STARTS = (("START", "SQL"), ("START", "IO"))


def expected_read_outputs(watched_cluster: WatchedCluster) -> Iterator[Printed]:
    """Yield the arguments of each read-only command, and the lines that it must print."""
    topology = watched_cluster.topology
    master, leaf = str(topology.master.key), str(topology.servers[-1].key)
    replicas, all_keys = sorted_keys(topology.replicas), sorted_keys(topology.servers)
    leaf_source = str(topology.replicas[-1].key) if topology.below else master
    yield ("which-api",), [f"{watched_cluster.node.url}/api"]
    yield ("api", "-P", "lb-check"), ['"OK"']
    yield ("discover", "-i", leaf), [leaf]
    yield ("async-discover", "-i", leaf), [":null"]
    yield ("clusters",), [master]
    yield ("clusters-alias",), [f"{master},{master}"]
    yield ("search", "-i", leaf), [leaf]
    yield ("search", "-i", "nothing like it"), []
    for command in ("instance", "which-instance", "is-replicating"):
        yield (command, "-i", leaf), [leaf]
    yield ("is-replicating", "-i", master), []
    yield ("is-replication-stopped", "-i", leaf), []
    yield ("which-master", "-i", leaf), [leaf_source]
    yield ("which-master", "-i", master), [":0"]
    (channel,) = topology.servers[-1].query("SHOW REPLICA STATUS")
    place = {name.replace("Master", "Source"): value for name, value in channel.items()}
    executed = f"{place['Relay_Source_Log_File']}:{place['Exec_Source_Log_Pos']}"
    yield ("master-pos-wait", "-i", leaf, "-n", executed), [leaf]
    yield ("which-replicas", "-i", master), replicas
    yield ("which-slaves", "-i", master), replicas
    yield ("which-broken-replicas", "-i", master), []
    for hint in (("-i", leaf), ("-a", master), ("-alias", leaf)):
        yield ("which-cluster", *hint), [master]
        yield ("which-cluster-alias", *hint), [master]
        yield ("which-cluster-master", *hint), [master]
        yield ("which-cluster-instances", *hint), all_keys
    for command in ("which-cluster-osc-replicas", "which-cluster-osc-running-replicas"):
        yield (command, "-i", leaf), _control_replicas(watched_cluster)
    yield ("all-clusters-masters",), [master]
    yield ("all-instances",), all_keys
    yield ("downtimed",), []
    yield ("downtimed", "-a", master), []
    yield ("dominant-dc",), [""]
    yield ("replication-analysis",), _analysis(watched_cluster)
    yield ("problems",), []
    yield ("which-gtid-errant", "-i", leaf), [""]
    yield ("can-replicate-from", "-i", leaf, "-d", master), [master]
    yield ("can-replicate-from-gtid", "-i", leaf, "-d", master), [master]
    statements = [f'"{word} REPLICA {thread}_THREAD;"' for word, thread in _STOPS] + ['"do 1;"']
    statements += [f'"{word} REPLICA {thread}_THREAD;"' for word, thread in _STARTS]
    yield ("restart-replica-statements", "-i", leaf, "-q", "do 1"), [f"[ {', '.join(statements)} ]"]
    yield ("check-global-recoveries",), ["enabled"]
    for command in ("topology", "topology-tabulated"):
        for hint in (("-a", master), ("-i", leaf)):
            lines = str(watched_cluster.node.api(f"{command}/{master}")).splitlines()
            assert len(lines) == len(all_keys)
            yield (command, *hint), lines


def _control_replicas(watched_cluster: WatchedCluster) -> list[str]:
    """Return two direct replicas, those with replicas first, followed by the second-level replicas."""
    topology = watched_cluster.topology

    def rank(server: MySQLServer) -> tuple[bool, object]:
        return not (topology.below and server is topology.replicas[-1]), server.key

    first = sorted(topology.replicas, key=rank)[:2]
    return [str(server.key) for server in (*first, *topology.below)]


def _analysis(watched_cluster: WatchedCluster) -> list[str]:
    found = []
    for entry in watched_cluster.node.api("replication-analysis"):
        key, code = entry["AnalyzedInstanceKey"], entry["Analysis"]
        label = entry["StructureAnalysis"][0] if code == "NoProblem" else code
        cluster = entry["ClusterDetails"]["ClusterName"]
        found.append(f"{key['Hostname']}:{key['Port']} (cluster {cluster}): {label}")
    return found


def read_command_mismatches(watched_cluster: WatchedCluster) -> list[str]:
    """Return a line for each read-only command that prints unexpected output or does not exit with 0."""
    wrong = []
    for words, lines in expected_read_outputs(watched_cluster):
        done = run_client_in_process(watched_cluster, *words)
        if done != (0, lines, ""):
            wrong.append(f"{words}: wanted {lines}, got {done}")
    return wrong


def refusal_mismatches(watched_cluster: WatchedCluster) -> list[str]:
    """Return a line for each of `REFUSED_COMMANDS` that does not exit with 1 and a reason on stderr."""
    assert set(REFUSED_COMMANDS) <= set(COMMANDS)
    names = {"leaf": watched_cluster.topology.servers[-1].key, "master": watched_cluster.topology.master.key}
    wrong = []
    for command, options in REFUSED_COMMANDS.items():
        status, stdout, stderr = run_client_in_process(
            watched_cluster, command, *options.format(**names).split()
        )
        if (status, stdout) != (1, []) or not _REFUSAL.search(stderr) or stderr.count("\n") != 1:
            wrong.append(f"{command}: {status} {stdout} {stderr!r}")
    return wrong
