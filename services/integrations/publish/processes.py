"""Runs a shell script with a limit on its time and on its output.

The shell gets a session of its own. When its time is up, or it is to end early, its whole process group is
ended, first with SIGTERM, a moment later with SIGKILL. Processes that it leaves running when it ends by
itself are not touched. If this process is killed, the shell continues to its own end.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from services.host.timeouts import wait_for

__all__ = ["Limits", "ScriptResult", "StopReason", "never", "run_shell_text"]

StopReason = Callable[[], str]
"""Called again and again while a script runs: why it is to end now; "" while it may go on."""

_THREADS = ThreadPoolExecutor(max_workers=4, thread_name_prefix="hook-files")
_WRITE_SECONDS = 10.0
_GRACE_SECONDS = 1.0
_KILLED_SECONDS = 5.0
_CHECK_SECONDS = 0.02
_STOP_CHECK_SECONDS = 0.2
_READ_BYTES = 65_536
_LAST_READS = 64  # at the end, because a process that is still running could fill the pipe forever


def never() -> str:
    """The `StopReason` of what runs until its time is up."""
    return ""


@dataclass(frozen=True, slots=True)
class Limits:
    seconds: float
    output_bytes: int
    stop_reason: StopReason = never


@dataclass(frozen=True, slots=True, kw_only=True)
class ScriptResult:
    """The result of a script. ``failure`` is "" if the exit code is 0."""

    failure: str
    output: str
    seconds: float
    exit_code: int | None = None
    """None if it was not started, or was killed."""


class _LimitedOutput:
    """The beginning and the end of an output, each up to half of the limit."""

    def __init__(self, limit: int) -> None:
        self._half = limit // 2
        self._head, self._tail, self._size = bytearray(), bytearray(), 0

    def add(self, data: bytes) -> None:
        self._size += len(data)
        room = self._half - len(self._head)
        if room > 0:
            self._head += data[:room]
            data = data[room:]
        self._tail += data
        del self._tail[: max(0, len(self._tail) - self._half)]

    def text(self) -> str:
        left_out = self._size - len(self._head) - len(self._tail)
        gap = f"\n… {left_out} bytes left out …\n".encode() if left_out else b""
        text = bytes(self._head + gap + self._tail).decode(errors="replace")
        return text.replace("\0", "").strip()


class _Output:
    """A pipe that is read only while the shell runs, even if other processes have inherited it."""

    def __init__(self, kept: _LimitedOutput) -> None:
        self._kept = kept
        self._loop = asyncio.get_running_loop()
        self._read_end, self.write_end = os.pipe()
        os.set_blocking(self._read_end, False)
        self._loop.add_reader(self._read_end, self._read)

    def started(self) -> None:
        """Close our copy of the write end: the process has its own."""
        if self.write_end >= 0:
            os.close(self.write_end)
            self.write_end = -1

    def close(self) -> None:
        self.started()
        for _ in range(_LAST_READS):
            if not self._read():
                break
        self._loop.remove_reader(self._read_end)
        os.close(self._read_end)

    def _read(self) -> bool:
        try:
            data = os.read(self._read_end, _READ_BYTES)
        except BlockingIOError:
            return False
        if not data:
            self._loop.remove_reader(self._read_end)
        self._kept.add(data)
        return bool(data)


async def run_shell_text(
    interpreter: str,
    text: str,
    environment: Mapping[str, str],
    limits: Limits,
    arguments: Sequence[str] = (),
) -> ScriptResult:
    """Run ``<interpreter> <file with the text> <arguments>`` until it ends or its time is up. Raises no
    OSError.

    If this is cancelled, it first kills the process group.
    """
    began, kept = time.monotonic(), _LimitedOutput(limits.output_bytes)
    script: Path | None = None
    try:
        writing = asyncio.get_running_loop().run_in_executor(_THREADS, _script, text)
        script = await wait_for(writing, _WRITE_SECONDS)
        output = _Output(kept)
        try:
            command = (interpreter, str(script), *arguments)
            failure, code = await _run(command, environment, limits, output)
        finally:
            output.close()
    except asyncio.TimeoutError:
        failure = f"cannot be started: its temporary file was not written within {_WRITE_SECONDS:g} s"
        code = None
    except OSError as error:
        failure = f"cannot be started: {error.filename or interpreter}: {error.strerror}"
        code = None
    finally:
        if script is not None:
            script.unlink(missing_ok=True)
    return ScriptResult(failure=failure, output=kept.text(), seconds=time.monotonic() - began, exit_code=code)


async def _run(
    command: Sequence[str], environment: Mapping[str, str], limits: Limits, output: _Output
) -> tuple[str, int | None]:
    """The failure, and the exit code."""
    # A child inherits the blocked signals, and Ray blocks SIGINT in the thread of an actor's event loop.
    # Unblocking it changes nothing here: Python handles signals in the main thread, whichever thread receives
    # them.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=output.write_end,
        stderr=output.write_end,
        env=dict(environment),
        start_new_session=True,
    )
    output.started()
    try:
        reason = await _why_too_long(process, limits)
        if reason:
            await _end_group(process)
            return f"was ended, because {reason}", None
        code = await process.wait()
    except asyncio.CancelledError:
        await _kill_group(process)
        raise
    if code < 0:
        return f"was ended by signal {-code}", None
    return f"exit code {code}" if code else "", code


async def _why_too_long(process: asyncio.subprocess.Process, limits: Limits) -> str:
    """Returns "" when the process has ended by itself."""
    deadline = time.monotonic() + limits.seconds
    ending = asyncio.ensure_future(process.wait())
    try:
        while True:
            left = deadline - time.monotonic()
            if left <= 0:
                return f"it took longer than {limits.seconds:g} s"
            await asyncio.wait({ending}, timeout=min(left, _STOP_CHECK_SECONDS))
            if ending.done():
                return ""
            reason = limits.stop_reason()
            if reason:
                return reason
    finally:
        ending.cancel()


def _script(text: str) -> Path:
    descriptor, name = tempfile.mkstemp(
        prefix="orchestray-hook-"
    )  # mode 0600: no other user can read or change it
    with os.fdopen(descriptor, "wb") as file:
        file.write(text.encode(errors="surrogateescape") + b"\n")
    return Path(name)


async def _end_group(process: asyncio.subprocess.Process) -> None:
    """End all processes of the group, including those that outlive the shell."""
    deadline = time.monotonic() + _GRACE_SECONDS
    there = _signal_group(process.pid, signal.SIGTERM)
    try:
        while there and time.monotonic() < deadline:
            await asyncio.sleep(_CHECK_SECONDS)
            there = _signal_group(process.pid, None)
    finally:
        await _kill_group(process)


async def _kill_group(process: asyncio.subprocess.Process) -> None:
    """Kill the group and wait for the shell's end, so that asyncio does not watch a child when its loop
    closes."""
    _signal_group(process.pid, signal.SIGKILL)
    with contextlib.suppress(asyncio.TimeoutError):
        await wait_for(process.wait(), _KILLED_SECONDS)


def _signal_group(group: int, number: signal.Signals | None) -> bool:
    """False if the group has no process any more. With None, only check that."""
    try:
        os.killpg(group, number or 0)
    except (ProcessLookupError, PermissionError):  # the process runs as another user, by sudo
        return False
    return True
