"""One raft member in its own process.

Run ``python -m tests.support.nodes.raft_process FILE``, where the file holds the member's options as JSON.

It reads one JSON command per line from stdin, and replies to each with a line of JSON. Its state machine is
the list of all proposed commands. ``poison`` cannot be applied; after ``broken``, nothing can on this member.
"""

from __future__ import annotations

import asyncio
import json
import logging
import resource
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

import structlog

from services.host.clock import boottime
from services.leadership.consensus.state import Persist
from services.leadership.election.raft_status import build_member_status
from services.leadership.raft.config import Address, RaftConfig, TlsFiles
from services.leadership.raft.errors import RaftError, StateMachineUnavailableError
from services.leadership.raft.node import RaftNode


class Recorder:
    """A state machine that records every command with its index."""

    def __init__(self) -> None:
        self.commands: list[tuple[int, str]] = []
        self.log_id = ""
        self.restored = 0
        self.hindrance = ""
        self.broken = ""

    async def begin(self, *, is_new: bool) -> int:
        if is_new:
            self.commands = []
        return self.commands[-1][0] if self.commands else 0

    async def apply(self, index: int, command: bytes) -> object:
        if self.hindrance:
            raise StateMachineUnavailableError(self.hindrance)
        if self.broken:
            raise {"memory": MemoryError, "os": OSError, "defect": AttributeError}[self.broken](self.broken)
        if command == b"poison":
            raise ValueError("poison cannot be applied")
        self.commands.append((index, command.decode()))
        self._note_log_id()
        return len(self.commands)

    async def check(self) -> None:
        if self.hindrance:
            raise StateMachineUnavailableError(self.hindrance)

    async def snapshot(self) -> bytes:
        return json.dumps(self.commands).encode()

    async def restore(self, index: int, data: bytes) -> None:
        self.restored = index
        self.commands = [(at, command) for at, command in json.loads(data)]
        self._note_log_id()

    def _note_log_id(self) -> None:
        self.log_id = next((command for _, command in self.commands if command.startswith("log:")), "")


def config_of(options: dict[str, Any]) -> RaftConfig:
    tls = options.get("tls")
    return RaftConfig(
        node_id=options["node_id"],
        members={name: Address(host, port) for name, (host, port) in options["members"].items()},
        bind=Address(*options["bind"]),
        file=Path(options["file"]),
        secret=options.get("secret"),
        second_secret=options.get("second_secret"),
        tls=None if tls is None else TlsFiles(*(Path(file) for file in tls)),
        snapshot_every=options.get("snapshot_every", 1024),
        keep_entries=options.get("keep_entries", 1024),
    )


async def answer(node: RaftNode, machine: Recorder, asked: list[Any]) -> object:
    what, *arguments = asked
    if what == "propose":
        return await node.propose(arguments[0].encode(), timeout_seconds=3)
    if what == "leadership":
        held = node.leadership()
        return None if held is None else [held.term, held.deadline, boottime()]
    if what == "peers":
        return [asdict(peer) for peer in node.peers()]
    if what == "yield":
        return await node.yield_to(arguments[0])
    if what in ("add", "remove"):
        return await node.change_member(arguments[0], is_member=what == "add")
    if what == "credentials":
        return await node.use_credentials(config_of(arguments[0]))
    if what == "ask":
        return await query_members(node, arguments[0], arguments[1])
    if what == "file_limit":  # simulate a full disk: no file may grow beyond this size
        limit = arguments[0] if arguments[0] is not None else resource.RLIM_INFINITY
        return resource.setrlimit(resource.RLIMIT_FSIZE, (limit, resource.RLIM_INFINITY))
    if what == "slow":  # simulate a slow disk: each write takes this much longer
        return slow_down(node, arguments[0])
    if what in ("hindrance", "broken"):
        return setattr(machine, what, arguments[0])
    simple: dict[str, Callable[[], object]] = {
        "state": lambda: asdict(node.state()),
        "notes": lambda: build_member_status(node, is_leader=bool(node.leadership()), leader_uri="").notes,
        "problems": node.connection_problems,
        "commands": lambda: machine.commands,
        "restored": lambda: machine.restored,
        "step_down": node.step_down,
        "wall_clock": time.time,
    }
    return simple[what]()


async def query_members(node: RaftNode, question: str, seconds: float) -> list[tuple[str, str]]:
    replies: list[tuple[str, str]] = []

    def record_reply(member: str, answer: bytes) -> bool:
        replies.append((member, answer.decode()))
        return False

    await node.query(question.encode(), seconds=seconds, on_reply=record_reply)
    return replies


def slow_down(node: RaftNode, seconds: float) -> None:
    """Delay each storage write in the writer thread, before the real write and its fsync."""
    storage = node._storage
    write = type(storage)._write

    def slow(persist: Persist) -> None:
        time.sleep(seconds)
        write(storage, persist)

    storage._write = slow  # type: ignore[method-assign]


async def serve(options: dict[str, Any]) -> None:
    machine = Recorder()

    async def answer_question(question: bytes) -> bytes:
        await asyncio.sleep(options.get("answers_after", 0.0))
        return f"{options['node_id']} heard {question.decode()}".encode()

    node = RaftNode(config_of(options), machine, answer=answer_question)
    await node.start()
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=16 * 1024 * 1024)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        try:
            reply: object = {"ok": await answer(node, machine, json.loads(line))}
        except RaftError as error:
            reply = {"error": type(error).__name__, "text": str(error)}
        print(json.dumps(reply), flush=True)
    await node.stop()


if __name__ == "__main__":
    structlog.configure(
        # As in a node, tracebacks are plain. Rendering the default ones can outlast the leader's lease.
        processors=[
            *structlog.get_config()["processors"][:-1],
            structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback),
        ],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
    )
    asyncio.run(serve(json.loads(Path(sys.argv[1]).read_text())))
