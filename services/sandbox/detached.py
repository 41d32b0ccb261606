"""Manages the sandbox of ``orchestray sandbox``, whose servers keep running after the command exits."""

from __future__ import annotations

import fcntl
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pymysql
from pymysql.cursors import DictCursor

from services.model.keys import InstanceKey
from services.mysql.channels.replica_status import ReplicaStatus, select_status
from services.mysql.dialect import dialect_for
from services.mysql.protocol.column_values import flag
from services.mysql.protocol.session_state import SessionDriver
from services.sandbox.accounts import Account
from services.sandbox.containers import kill_containers
from services.sandbox.describe import ServerView
from services.sandbox.errors import SandboxError, SandboxStateError
from services.sandbox.kinds import find_server_binary
from services.sandbox.server import START_SECONDS, disown, launch
from services.sandbox.state import Sandbox, forget, load, save, state_directory
from services.sandbox.topology import MySQLTopology, TopologySpec, new_folder

_KILL_SECONDS = 30.0
_QUERY_SECONDS = 3


def bring_up(spec: TopologySpec, kind: str, image: str, version: str) -> None:
    """Start a sandbox that keeps running after this process exits.

    Raises SandboxStateError if one is already running. A failed start cleans up and raises a SandboxError.
    """
    with _lock_state_directory() as directory:
        earlier = load(directory)
        if earlier is not None:
            if earlier.processes():
                raise SandboxStateError("a sandbox is already up; stop it with: orchestray sandbox down")
            forget(earlier, directory)
        program = find_server_binary(kind, image, version)
        topology = MySQLTopology(program, new_folder("orchestray-"), spec, die_with_parent=False)
        state = Sandbox(
            topology.folder,
            spec.semi_sync is not None,
            topology.accounts,
            kind=kind,
            self_healing=spec.self_healing,
            version=version,
        )
        save(state, directory)  # save first, so that `down` finds the servers if the start is interrupted
        try:
            topology.start()
            state = replace(state, servers=tuple((server.name, server.key) for server in topology.servers))
            save(state, directory)
        except BaseException:
            topology.stop()
            forget(state, directory)
            raise
        topology.abandon()


def restart_dead() -> list[InstanceKey]:
    """Restart the servers that are not running, and wait until they are reachable. Raises SandboxError."""
    with _lock_state_directory() as directory:
        state = _require_sandbox(directory)
        if state.kind == "docker":
            raise SandboxError("containers cannot be restarted: use a mysql or mariadb sandbox")
        program = find_server_binary(state.kind, version=state.version)
        dead = [server for server in state.servers if state.process(server[0]) is None]
        for name, key in dead:
            child = launch(program, state.folder / name, die_with_parent=False)
            deadline = time.monotonic() + START_SECONDS
            while not _inspect_server(state, name, key).answers:
                if child.poll() is not None or time.monotonic() > deadline:
                    raise SandboxError(f"{key} did not start: see {state.folder / name / 'error.log'}")
                time.sleep(0.05)
            disown(child)
        return [key for _, key in dead]


def take_down() -> int:
    """Kill the sandbox's servers, remove its data and state, and return how many servers were running.

    Only processes that the sandbox started are signalled. Raises SandboxStateError if there is no sandbox.
    """
    with _lock_state_directory() as directory:
        state = _require_sandbox(directory)
        running = state.processes()
        for process in running:
            process.signal(signal.SIGKILL)  # the data is deleted anyway, so no clean shutdown is needed
        for process in running:
            if not process.wait_for_exit(_KILL_SECONDS):
                raise SandboxError(
                    f"process {process.pid} is alive {_KILL_SECONDS} s after SIGKILL; try again"
                )
        if state.kind == "docker":
            kill_containers(state.folder)  # an interrupted start may not have recorded every process
        forget(state, directory)
        return len(running)


def inspect() -> tuple[Sandbox, list[ServerView]]:
    """Return the sandbox and the current state of its servers. Raises SandboxStateError if there is none."""
    state = _require_sandbox(state_directory())
    return state, [_inspect_server(state, name, key) for name, key in state.servers]


def _inspect_server(state: Sandbox, name: str, key: InstanceKey) -> ServerView:
    process = state.process(name)
    if process is None:
        return ServerView(key, None)
    try:
        writable, channel = _query_state(key, state.accounts.orchestray)
    except pymysql.MySQLError, OSError:
        return ServerView(key, process.pid)
    view = ServerView(key, process.pid, answers=True, writable=writable)
    if channel is None:
        return view
    return replace(view, source=channel.source, replicating=channel.is_receiving and channel.is_applying)


def _query_state(key: InstanceKey, account: Account) -> tuple[bool, ReplicaStatus | None]:
    """Return whether a server is writable, and its replica status if it has one."""
    connection = SessionDriver(
        host=key.hostname,
        port=key.port,
        user=account.user,
        password=account.password,
        ssl_disabled=True,
        connect_timeout=_QUERY_SECONDS,
        read_timeout=_QUERY_SECONDS,
        write_timeout=_QUERY_SECONDS,
    )
    with connection, connection.cursor(DictCursor) as cursor:
        cursor.execute("SELECT @@global.read_only AS read_only")
        row = cursor.fetchone()
        cursor.execute(dialect_for(connection.get_server_info()).replica_status)
        return row is not None and not flag(row["read_only"]), select_status(cursor.fetchall())


@contextmanager
def _lock_state_directory() -> Iterator[Path]:
    """Lock the state directory against other sandbox commands, and yield its path."""
    directory = state_directory()
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise SandboxStateError("another `orchestray sandbox` command is running; wait for it") from None
        yield directory


def _require_sandbox(directory: Path) -> Sandbox:
    state = load(directory)
    if state is None:
        raise SandboxStateError("no sandbox is up; start one with: orchestray sandbox up")
    return state
