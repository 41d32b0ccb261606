"""Injects the faults of a plan. Each is a context manager: entering injects the fault, leaving undoes it."""

from __future__ import annotations

import os
import re
import signal
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import Protocol

from services.sandbox.server import MySQLServer
from tests.chaos.environment import ChaosEnvironment
from tests.chaos.history import FaultPeriod, Outage
from tests.chaos.node import ChaosNode
from tests.chaos.plan import Fault, Round

_UNDONE_SECONDS = 600.0
_FAILOVER_SECONDS = 60.0
"""Other faults of the round may delay a failover: they last 15 s, and a killed server must boot."""
_HELD_UNTIL_REPLACED = ("node-kill", "node-stop", "leader-pause")
_STEP = re.compile(rb"/\* orchestray term=\d+ step=(?!lock)(\S+) \*/")


class _Pausable(Protocol):
    def pause(self) -> None: ...
    def resume(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Roles:
    """The nodes and servers in their roles at the beginning of a round."""

    leader: ChaosNode
    other: ChaosNode
    master: MySQLServer
    replica: MySQLServer
    backend: MySQLServer | None


@dataclass(frozen=True, slots=True)
class InjectedFault:
    """``target`` is the node or server that had the fault. It is empty if the fault found no target."""

    kind: str
    target: str


def assign_roles(env: ChaosEnvironment, choice: Callable[[Sequence[object]], object]) -> Roles | None:
    """Assign the roles. Return None unless there is exactly one leader and one writable server."""
    leader, writable = env.leader(), env.writable()
    if leader is None or len(writable) != 1:
        return None
    other = choice([node for node in env.nodes if node is not leader])
    replica = choice([server for server in env.servers if server is not writable[0]])
    assert isinstance(other, ChaosNode) and isinstance(replica, MySQLServer)
    backend = env.backend and env.backend.server_of(env.nodes.index(leader))
    return Roles(leader, other, writable[0], replica, backend)


def run_round(env: ChaosEnvironment, plan: Round, roles: Roles, stop: threading.Event) -> list[InjectedFault]:
    """Inject and undo all faults of the round, and raise the first error. ``stop`` undoes them early."""
    done: list[InjectedFault] = []
    failures: list[BaseException] = []
    replaced = threading.Event()
    if all(fault.kind != "master-kill" for fault in plan.faults):
        replaced.set()

    def work(fault: Fault) -> None:
        try:
            done.append(_inject_fault(env, fault, roles, stop, replaced))
        except BaseException as failure:
            failures.append(failure)
        finally:
            if fault.kind == "master-kill":
                replaced.set()

    threads = [threading.Thread(target=work, args=(fault,), daemon=True) for fault in plan.faults]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(_UNDONE_SECONDS)
        assert not thread.is_alive(), f"a fault of {plan} is not undone"
    if failures:
        raise failures[0]
    return done


def _inject_fault(
    env: ChaosEnvironment, fault: Fault, roles: Roles, stop: threading.Event, replaced: threading.Event
) -> InjectedFault:
    stop.wait(fault.after)
    begin = time.time()
    context, target, away = _fault_context(env, fault, roles)
    with context as happened:
        if happened:
            stop.wait(fault.hold)
            if fault.kind in _HELD_UNTIL_REPLACED:  # the other two nodes must manage alone
                replaced.wait(_UNDONE_SECONDS / 2)
    if not happened:
        return InjectedFault(fault.kind, "")
    env.record_fault(FaultPeriod(f"{fault.kind} {fault.way}".strip(), target, begin, time.time(), away))
    return InjectedFault(f"{fault.kind} {fault.way}".strip(), target)


def _fault_context(env: ChaosEnvironment, fault: Fault, roles: Roles):  # type: ignore[no-untyped-def]
    """Return the fault's context manager, its target's name, and the servers that it makes unreachable."""
    target = {
        "acting": roles.leader, "other": roles.other, "master": roles.master, "replica": roles.replica,
        "backend": roles.backend,
    }[fault.role]  # fmt: skip
    kind = fault.kind
    if isinstance(target, ChaosNode):
        return _node_fault(env, fault, target, roles), target.name, ()
    assert target is not None
    away = (str(target.key),)
    if kind == "backend-kill":
        return _killed(target.kill, lambda: env.backend.restart(target)), "backend", ()
    if kind == "backend-pause":
        return _paused(target), "backend", ()
    if kind.endswith("-pause"):
        return _paused(target), away[0], away
    if kind == "master-kill":
        return killed_until_replaced(env, target), away[0], away
    if kind.endswith(("-kill", "-stop")):
        end = env.kill if kind.endswith("-kill") else env.stop
        return _killed(lambda: end(target), lambda: env.start_server(target)), away[0], away
    others = [server for server in env.servers if server is not target]
    peers = {
        "cut-master-from-all": [*env.nodes, *others],
        "cut-master-from-replicas": others,
        "cut-master-from-nodes": env.nodes,
        "cut-replica-from-all": [*env.nodes, *others],
    }[kind]
    isolated = away if kind.endswith("-from-all") else ()
    return (
        _cut(env, env.host_of(target), [env.host_of(server) for server in peers], fault.way),
        away[0],
        isolated,
    )


def _node_fault(env: ChaosEnvironment, fault: Fault, node: ChaosNode, roles: Roles):  # type: ignore[no-untyped-def]
    if fault.kind == "node-kill":
        return _killed(node.tracker.kill_all, node.start_again)
    if fault.kind in ("node-stop", "leader-pause"):
        return _paused_in_failover(env, node, fault.way) if fault.way else _frozen(node)
    if fault.kind == "actor-kill":
        return _actor_killed(node, fault.way)
    if fault.kind == "actor-stop":
        return _actor_stopped(node, fault.way)
    if fault.kind == "store-held":
        return _store_held(node)
    nodes = [other.host.name for other in env.nodes if other is not node]
    servers = [env.host_of(server) for server in env.servers]
    backend = ["backend"] if env.backend is not None else []
    peers = {
        "cut-node-from-nodes": nodes,
        "cut-node-from-servers": servers,
        "cut-node-from-master": [env.host_of(roles.master)],
        "cut-node-from-all": [*nodes, *servers, *backend],
        "cut-node-from-backend": backend,
    }[fault.kind]
    return _cut(env, node.host.name, peers, fault.way)


@contextmanager
def _killed(kill: Callable[[], object], start: Callable[[], object]) -> Iterator[bool]:
    kill()
    try:
        yield True
    finally:
        start()


@contextmanager
def killed_until_replaced(
    env: ChaosEnvironment, master: MySQLServer, has_majority: threading.Event | None = None
) -> Iterator[bool]:
    """Keep the master down until another server is writable, and record how long that took."""
    outages = []

    def watch() -> None:
        if has_majority is not None:
            has_majority.wait(_UNDONE_SECONDS)
        at, began = time.time(), time.monotonic()
        while not (found := env.writable()) and time.monotonic() < began + _FAILOVER_SECONDS:
            time.sleep(0.1)
        outages.append(
            Outage(at, str(master.key), time.monotonic() - began, str(found[0].key) if found else "")
        )

    env.kill(master)
    watching = threading.Thread(target=watch, daemon=True)
    watching.start()
    try:
        yield True
        watching.join()
        env.history.outages += outages
    finally:
        env.start_server(master)


@contextmanager
def _paused_in_failover(env: ChaosEnvironment, node: ChaosNode, stage: str) -> Iterator[bool]:
    """Stop the Leader as soon as its failover has reached the stage, and then the rest of the node."""
    leader, deadline = node.actor("leader"), time.monotonic() + _FAILOVER_SECONDS / 4
    logs = [node.output] if stage == "detection" else [server.general_log_file for server in env.servers]
    with ExitStack() as cleanup:
        files, new = [cleanup.enter_context(log.open("rb")) for log in logs], b""
        for file in files:
            file.seek(0, os.SEEK_END)
        while not (is_reached := _has_reached(new, stage)) and time.monotonic() < deadline:
            time.sleep(0.001)
            lines = b"".join(file.read() for file in files).splitlines()
            new += b"\n".join(line for line in lines if b"step=" in line or b": recovering" in line)
    if not is_reached:
        yield False
        return
    leader.signal(signal.SIGSTOP)
    with _frozen(node):
        yield True


def _has_reached(log: bytes, stage: str) -> bool:
    return b": recovering" in log if stage == "detection" else len(set(_STEP.findall(log))) >= int(stage)


@contextmanager
def _paused(server: _Pausable) -> Iterator[bool]:
    server.pause()
    try:
        yield True
    finally:
        server.resume()


@contextmanager
def _frozen(node: ChaosNode) -> Iterator[bool]:
    stopped = node.freeze()
    try:
        yield True
    finally:
        for process in stopped:
            process.signal(signal.SIGCONT)


@contextmanager
def _actor_killed(node: ChaosNode, kind: str) -> Iterator[bool]:
    victims = node.actors(kind)[:1]
    for victim in victims:
        victim.signal(signal.SIGKILL)
    yield bool(victims)


@contextmanager
def _actor_stopped(node: ChaosNode, kind: str) -> Iterator[bool]:
    """Pause an actor with SIGSTOP. It may have been killed and replaced before SIGCONT."""
    victims = node.actors(kind)[:1]
    for victim in victims:
        victim.signal(signal.SIGSTOP)
    try:
        yield bool(victims)
    finally:
        for victim in victims:
            victim.signal(signal.SIGCONT)


@contextmanager
def _store_held(node: ChaosNode) -> Iterator[bool]:
    """Lock the node's SQLite file, as another program might."""
    with closing(sqlite3.connect(node.database, isolation_level=None, timeout=5)) as holder:
        try:
            holder.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError:  # the file is already locked
            yield False
            return
        yield True


@contextmanager
def _cut(env: ChaosEnvironment, host: str, others: Sequence[str], way: str) -> Iterator[bool]:
    out = [(host, other) for other in others] if way in ("both", "out") else []
    back = [(other, host) for other in others] if way in ("both", "in") else []
    cut = env.network.cut([*out, *back])
    try:
        yield True
    finally:
        env.network.heal(cut)
