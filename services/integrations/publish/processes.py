"""Runs a shell script with a timeout and a limit on its output.

The shell runs in its own session. On a timeout or an early stop, its whole process group receives SIGTERM,
followed shortly by SIGKILL. If the shell exits normally, any processes that it started are left running. If
the orchestray process is killed, the shell runs to completion.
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

StopReason = Callable[[], str]
"""A callback that is polled while a script runs. It returns a reason to stop the script, or "" otherwise."""

_THREADS = ThreadPoolExecutor(max_workers=4, thread_name_prefix="hook-files")
_WRITE_SECONDS = 10.0
_GRACE_SECONDS = 1.0
_KILLED_SECONDS = 5.0
_CHECK_SECONDS = 0.02
_STOP_CHECK_SECONDS = 0.2
_READ_BYTES = 65_536
_LAST_READS = 64  # limits the final reads, because a surviving process could fill the pipe forever


def never_stop() -> str:
    """Return no stop reason, so that the script runs until it exits or times out."""
    return ""


@dataclass(frozen=True, slots=True)
class Limits:
    seconds: float
    output_bytes: int
    stop_reason: StopReason = never_stop


@dataclass(frozen=True, slots=True, kw_only=True)
class ScriptResult:
    """The result of a script. ``failure`` is "" if the exit code is 0."""

    failure: str
    output: str
    seconds: float
    exit_code: int | None = None
    """None if the script did not start or was killed."""


class _LimitedOutput:
    """A buffer that keeps the start and the end of the output, each up to half of the limit."""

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
        gap = f"\n… {left_out} bytes omitted …\n".encode() if left_out else b""
        text = bytes(self._head + gap + self._tail).decode(errors="replace")
        return text.replace("\0", "").strip()


class _OutputPipe:
    """A pipe that is drained only while the shell runs, even if other processes have inherited it."""

    def __init__(self, kept: _LimitedOutput) -> None:
        self._kept = kept
        self._loop = asyncio.get_running_loop()
        self._read_end, self.write_end = os.pipe()
        os.set_blocking(self._read_end, False)
        self._loop.add_reader(self._read_end, self._read)

    def started(self) -> None:
        """Close the parent's copy of the write end, since the child process has its own."""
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


async def run_shell_script(
    interpreter: str, text: str, environment: Mapping[str, str], limits: Limits, arguments: Sequence[str] = ()
) -> ScriptResult:
    """Write the text to a file and run ``<interpreter> <file> <arguments>`` until it exits or times out.

    An OSError is returned as a failure, not raised. On cancellation, the process group is killed first.
    """
    began, kept = time.monotonic(), _LimitedOutput(limits.output_bytes)
    script: Path | None = None
    try:
        writing = asyncio.get_running_loop().run_in_executor(_THREADS, _write_script, text)
        script = await wait_for(writing, _WRITE_SECONDS)
        output = _OutputPipe(kept)
        try:
            command = (interpreter, str(script), *arguments)
            failure, code = await _run(command, environment, limits, output)
        finally:
            output.close()
    except TimeoutError:
        failure = f"could not be started: writing its temporary file took more than {_WRITE_SECONDS:g} s"
        code = None
    except OSError as error:
        failure = f"could not be started: {error.filename or interpreter}: {error.strerror}"
        code = None
    finally:
        if script is not None:
            script.unlink(missing_ok=True)
    return ScriptResult(failure=failure, output=kept.text(), seconds=time.monotonic() - began, exit_code=code)


async def _run(
    command: Sequence[str], environment: Mapping[str, str], limits: Limits, output: _OutputPipe
) -> tuple[str, int | None]:
    """Run the command, and return its failure message ("" on success) and its exit code."""
    # A child inherits the signal mask, and Ray blocks SIGINT in the thread of an actor's event loop.
    # Unblocking is harmless: Python handles signals in the main thread, whichever thread receives them.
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
        reason = await _wait_for_exit_or_stop(process, limits)
        if reason:
            await _terminate_group(process)
            return f"was terminated because {reason}", None
        code = await process.wait()
    except asyncio.CancelledError:
        await _kill_group(process)
        raise
    if code < 0:
        return f"was terminated by signal {-code}", None
    return f"exit code {code}" if code else "", code


async def _wait_for_exit_or_stop(process: asyncio.subprocess.Process, limits: Limits) -> str:
    """Wait until the process exits or must be stopped. Return the reason to stop it, or "" if it exited."""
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


def _write_script(text: str) -> Path:
    # mkstemp uses mode 0600, so no other user can read or change the script.
    descriptor, name = tempfile.mkstemp(prefix="orchestray-hook-")
    with os.fdopen(descriptor, "wb") as file:
        file.write(text.encode(errors="surrogateescape") + b"\n")
    return Path(name)


async def _terminate_group(process: asyncio.subprocess.Process) -> None:
    """Terminate all processes in the group, including any that outlive the shell."""
    deadline = time.monotonic() + _GRACE_SECONDS
    is_alive = _signal_group(process.pid, signal.SIGTERM)
    try:
        while is_alive and time.monotonic() < deadline:
            await asyncio.sleep(_CHECK_SECONDS)
            is_alive = _signal_group(process.pid, None)
    finally:
        await _kill_group(process)


async def _kill_group(process: asyncio.subprocess.Process) -> None:
    """Kill the group and reap the shell, so that asyncio is not watching a child when its loop closes."""
    _signal_group(process.pid, signal.SIGKILL)
    with contextlib.suppress(TimeoutError):
        await wait_for(process.wait(), _KILLED_SECONDS)


def _signal_group(group: int, number: signal.Signals | None) -> bool:
    """Signal the process group, and return False if it is empty. With None, only check that it exists."""
    try:
        os.killpg(group, number or 0)
    except ProcessLookupError, PermissionError:  # with sudo, the process may belong to another user
        return False
    return True
