"""Raft members that each run ``tests/support/nodes/raft_process.py`` on loopback."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from services.host.ports import free_port
from tests.support.waiting import MARGIN

SECRET = "a secret of the test, long enough"


class Member:
    """A member's process. ``ask`` sends it the commands that ``raft_process.py`` defines."""

    def __init__(
        self, name: str, order: dict[str, Any], folder: Path, environment: Mapping[str, str] | None = None
    ) -> None:
        self.name = name
        self._environment = {**os.environ, **(environment or {})}
        self.order = order
        self.file = Path(order["file"])
        self._folder = folder
        self._asking = asyncio.Lock()
        self.process: asyncio.subprocess.Process | None = None
        self.release: Path | None = None
        """The folder of an earlier release, whose code the next start runs."""

    async def start(self) -> None:
        written = self._folder / f"{self.name}.json"
        written.write_text(json.dumps(self.order))
        with (self._folder / f"{self.name}.log").open("ab") as log:
            self.process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "tests.support.nodes.raft_process", str(written),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, limit=16 * 1024 * 1024,
                env=self._environment, cwd=self.release,
            )  # fmt: skip

    async def ask(self, *asked: object, seconds: float = 20) -> Any:
        """Send a command and return its result. Raise RuntimeError if the member refuses it."""
        process = self.process
        assert process is not None and process.stdin is not None and process.stdout is not None
        async with self._asking:
            process.stdin.write(json.dumps(asked).encode() + b"\n")
            line = await asyncio.wait_for(process.stdout.readline(), seconds * MARGIN)
        reply = json.loads(line)
        if "error" in reply:
            raise RuntimeError(f"{reply['error']}: {reply['text']}")
        return reply["ok"]

    def signal(self, which: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(which)

    async def kill(self) -> None:
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()
            await self.process.wait()
            self.process = None

    @property
    def is_running(self) -> bool:
        return self.process is not None

    def log(self) -> str:
        return (self._folder / f"{self.name}.log").read_text()


class RaftMembers:
    """A raft group, by default of a, b and c. ``more`` adds options to all members, and ``own`` to one."""

    def __init__(
        self,
        folder: Path,
        *,
        names: str = "abc",
        own: Callable[[str], Mapping[str, Any]] = lambda name: {},
        environment: Mapping[str, str] | None = None,
        **more: Any,
    ) -> None:
        self.ports = defaultdict[str, int](free_port)
        self.members: dict[str, Member] = {}
        self._folder, self._own, self._environment, self._more = folder, own, environment, more
        for name in names:
            self.add(name, names)

    def add(self, name: str, configured: str) -> Member:
        """Add a member without starting it."""
        order = {
            "node_id": name,
            "bind": ["127.0.0.1", self.ports[name]],
            "file": str(self._folder / name / "raft.db"),
            "secret": SECRET,
            **self._more,
            **self._own(name),
        }
        self.members[name] = Member(name, order, self._folder, self._environment)
        self.configure(name, configured)
        return self.members[name]

    def configure(self, name: str, configured: str) -> None:
        """Set the member list that ``name`` uses from its next start."""
        addresses = {other: ["127.0.0.1", self.ports[other]] for other in configured}
        self.members[name].order["members"] = addresses

    async def start(self) -> None:
        await asyncio.gather(*(member.start() for member in self.members.values()))

    async def leader(self, seconds: float = 10, besides: str = "") -> Member:
        """Wait for a member that holds the leadership, and return it."""
        deadline = time.monotonic() + seconds * MARGIN
        while time.monotonic() < deadline:
            for member in self.members.values():
                if member.is_running and member.name not in besides and await member.ask("leadership"):
                    return member
            await asyncio.sleep(0.01)
        raise AssertionError(
            "nobody may act; " + "".join(member.log()[-600:] for member in self.members.values())
        )

    def others(self, member: Member) -> list[Member]:
        return [other for other in self.members.values() if other is not member]

    async def wait_in_sync(self) -> None:
        """Wait until all running members have applied the same commands."""
        await self.until(lambda states: len({json.dumps(state) for state in states}) == 1, "commands")

    async def until(self, holds: Callable[[list[Any]], bool], asked: str, seconds: float = 10) -> None:
        deadline = time.monotonic() + seconds * MARGIN
        while True:
            replies = [await member.ask(asked) for member in self.members.values() if member.is_running]
            if holds(replies):
                return
            assert time.monotonic() < deadline, f"{asked}: {replies}"
            await asyncio.sleep(0.03)

    async def stop(self) -> None:
        for member in self.members.values():
            if member.process is not None:
                member.signal(signal.SIGCONT)
            await member.kill()


@asynccontextmanager
async def running_members(folder: Path, **options: Any) -> AsyncIterator[RaftMembers]:
    setup = RaftMembers(folder, **options)
    await setup.start()
    try:
        await setup.leader()
        await setup.until(lambda states: not any(state["is_learner"] for state in states), "state")
        yield setup
    finally:
        await setup.stop()
