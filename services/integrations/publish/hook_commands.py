"""Runs hooks, the commands configured for an event, one at a time in the configured order.

Placeholders are substituted so that no value is executed as code. Each command inherits the service's
environment without secrets, plus the ``ORC_*`` variables. Its run time and output are limited. Its start and
end are reported, with the exit code, duration and output.

A command that ends with ``&`` runs in the background, with a longer timeout, and is reported when it exits.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

import structlog

from services.host.tasks import TaskSet
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.processes import Limits, StopReason, never_stop, run_shell_script
from services.integrations.publish.shell_text import UnsafeValueError, substitute_placeholders
from services.model.records.notes import Note, NoteCode

Report = Callable[[str], Awaitable[None]]
"""Writes one line to the audit log. Background commands may call it after the event is over."""

_ASYNCHRONOUS_MAX = 50
_REPORTED_CHARS = 400
_SHOWN_CHARS = 200
_MIN_SECRET_CHARS = 4
_SPARE_SECONDS = 600.0
"""Extra time for a command that has its own timeout, to allow for a late start and for cleanup."""
_SAFE_VARS = frozenset({"HOME", "HOSTNAME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "TMPDIR", "USER"})
"""Environment variables that hooks inherit even if their value happens to equal a password."""
_log = structlog.get_logger(__name__)
_SECONDS = {"s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0}
_PART = re.compile(r"(\d+(?:\.\d+)?)([smhd])")
_TIMEOUT_OPTION = re.compile(r"(?<!\S)--?timeout(?:=|\s+)['\"]?((?:\d+(?:\.\d+)?[smh])+)(?![\w.])")
"""Matches a ``--timeout`` option only if it has a unit, because a bare number could mean milliseconds."""
_OPTIONS = r"(?:\s+(?:-[ks]\s*\S+|-\S+))*"
_TIMEOUT_COMMAND = re.compile(rf"(?:^|[\s;&|('\"])timeout{_OPTIONS}\s+(\d+(?:\.\d+)?)([smhd]?)(?=\s)")
"""Matches the ``timeout`` command of coreutils, for which a bare number means seconds."""


class HookKind(StrEnum):
    """An event that triggers hooks. Each value is the configuration key that lists the commands."""

    PRE_GRACEFUL_TAKEOVER = "PreGracefulTakeoverProcesses"
    DETECTION = "OnFailureDetectionProcesses"
    PRE_FAILOVER = "PreFailoverProcesses"
    FENCE = "FenceProcesses"
    POST_MASTER_FAILOVER = "PostMasterFailoverProcesses"
    POST_INTERMEDIATE_MASTER_FAILOVER = "PostIntermediateMasterFailoverProcesses"
    POST_FAILOVER = "PostFailoverProcesses"
    POST_UNSUCCESSFUL_FAILOVER = "PostUnsuccessfulFailoverProcesses"
    POST_GRACEFUL_TAKEOVER = "PostGracefulTakeoverProcesses"
    POST_TAKE_MASTER = "PostTakeMasterProcesses"
    PRE_REBUILD = "PreRebuildProcesses"
    REBUILD = "RebuildProcesses"


@dataclass(frozen=True, slots=True, kw_only=True)
class HookPolicy:
    """The hook settings. The strings in ``secrets`` are never passed to a hook, logged or displayed."""

    commands: Mapping[HookKind, tuple[str, ...]]
    fence_required: bool = True
    fails_recovery: bool = False
    """If true, a failed post-recovery hook marks the recovery as failed."""
    interpreter: str = "bash"
    seconds: float = 60.0
    pre_failover_seconds: float = 0.0
    """The timeout for PreFailoverProcesses. If it is 0, ``seconds`` applies, unless the command specifies
    a longer timeout of its own."""
    asynchronous_seconds: float = 3600.0
    rebuild_seconds: float = 86400.0
    output_bytes: int = 4096
    secrets: frozenset[str] = field(default=frozenset(), repr=False)

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return the service's environment without Ray's variables and secrets, plus ``variables``."""
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RAY_", "ORC_")) and (value not in self.secrets or name in _SAFE_VARS)
        }
        return {**inherited, **variables}

    def timeout_for(self, kind: HookKind, command: str) -> float:
        """Return the timeout of a foreground command, in seconds."""
        if kind in (HookKind.PRE_REBUILD, HookKind.REBUILD):
            return self.rebuild_seconds
        if kind is not HookKind.PRE_FAILOVER:
            return self.seconds
        own = command_timeout_seconds(command)
        return self.pre_failover_seconds or max(self.seconds, own + _SPARE_SECONDS if own else 0.0)

    def masked(self, text: str) -> str:
        for secret in self.secrets:
            if len(secret) >= _MIN_SECRET_CHARS:  # a shorter secret would match almost any text
                text = text.replace(secret, "***")
        return text


class HookRunner:
    """Runs hooks on a single event loop, calling ``policy`` for each event to get the current settings."""

    def __init__(self, policy: Callable[[], HookPolicy], background: TaskSet | None = None) -> None:
        """Create a runner. Runners with the same ``background`` share the limit on background hooks."""
        self._policy = policy
        self._asynchronous = TaskSet() if background is None else background
        self.in_background: list[asyncio.Task[str]] = []
        """The background hooks that this runner has started."""

    def has(self, kind: HookKind) -> bool:
        return any(map(_is_runnable, self._policy().commands.get(kind, ())))

    @property
    def fence_required(self) -> bool:
        return self._policy().fence_required

    @property
    def fails_recovery(self) -> bool:
        return self._policy().fails_recovery

    async def run(
        self,
        kind: HookKind,
        context: HookContext,
        report: Report,
        *,
        to_the_end: bool,
        stop_reason: StopReason = never_stop,
    ) -> tuple[str, ...]:
        """Run the commands of an event, and return a description of each failure.

        The first failure skips the remaining commands unless ``to_the_end`` is set. ``stop_reason`` can
        terminate a foreground command early.
        """
        event = _Event.of(kind, self._policy(), context, report, stop_reason)
        commands = [command for command in event.policy.commands.get(kind, ()) if _is_runnable(command)]
        failures: list[str] = []
        for number, command in enumerate(commands, 1):
            title = _Label(f"{kind.value} {number}", len(commands))
            failure = await self._run_command(event, title, command.strip())
            if failure:
                failures.append(f"{title}: {failure}")
                if not to_the_end:
                    break
        return tuple(failures)

    async def _run_command(self, event: _Event, title: _Label, command: str) -> str:
        """Run a command and return why it failed, or "" if it succeeded or runs in the background."""
        policy, report = event.policy, event.report
        waits = not command.endswith("&")
        command = command.removesuffix("&").rstrip()
        shown = policy.masked(command if len(command) <= _SHOWN_CHARS else command[:_SHOWN_CHARS] + "…")
        try:
            text = substitute_placeholders(command, event.variables, policy.interpreter)
        except UnsafeValueError as error:
            await report(_not_run_note(title, f"{error}: {shown}"))
            return f"not run: {error}"
        await report(f"{title} started{'' if waits else ' in the background'}: {shown}")
        if waits:
            return await event.run(
                title, text, policy.timeout_for(event.kind, command), stop_reason=event.stop_reason
            )
        if len(self._asynchronous) >= _ASYNCHRONOUS_MAX:
            await report(_not_run_note(title, f"{_ASYNCHRONOUS_MAX} background hooks are still running"))
            return ""
        self.in_background.append(
            self._asynchronous.start(event.run(title, text, policy.asynchronous_seconds))
        )
        return ""


def _not_run_note(title: _Label, why: str) -> Note:
    text = f"{title} not run: {why}"
    return Note.of(
        NoteCode.HOOK_ENDED, text, name=title.name, exit_code=None, seconds=0.0, failure="not run", output=why
    )


def _is_runnable(command: str) -> bool:
    return bool(command.strip().removesuffix("&").strip())


@dataclass(frozen=True, slots=True)
class _Label:
    name: str
    commands: int

    def __str__(self) -> str:
        return f"{self.name} of {self.commands}"


@dataclass(frozen=True, slots=True)
class _Event:
    """The state that all commands of one event share."""

    kind: HookKind
    policy: HookPolicy
    variables: Mapping[str, str]
    arguments: tuple[str, ...]
    report: Report
    stop_reason: StopReason

    @classmethod
    def of(
        cls, kind: HookKind, policy: HookPolicy, context: HookContext, report: Report, stop_reason: StopReason
    ) -> _Event:
        """Create the event. As in orchestrator, take-master hooks get arguments and only two variables."""
        if kind is not HookKind.POST_TAKE_MASTER:
            return cls(kind, policy, context.variables(), (), report, stop_reason)
        servers = {
            "ORC_SUCCESSOR_HOST": f"{context.successor_host}:{context.successor_port}",
            "ORC_FAILED_HOST": f"{context.failed_host}:{context.failed_port}",
        }
        return cls(kind, policy, servers, tuple(servers.values()), report, stop_reason)

    async def run(
        self, title: _Label, text: str, seconds: float, *, stop_reason: StopReason = never_stop
    ) -> str:
        policy = self.policy
        limits = Limits(seconds, policy.output_bytes, stop_reason)
        environment = policy.environment(self.variables)
        ended = await run_shell_script(policy.interpreter, text, environment, limits, self.arguments)
        output = policy.masked(ended.output)
        line = f"{title} ended in {ended.seconds:.3f} s: {ended.failure or 'exit code 0'}"
        if ended.failure:
            _log.warning("hook failed", hook=str(title), reason=ended.failure, output=output)
        note = Note.of(
            NoteCode.HOOK_ENDED,
            f"{line}; output: {output}" if output else line,
            name=title.name,
            exit_code=ended.exit_code,
            seconds=ended.seconds,
            failure=ended.failure,
            output=output,
        )
        await self.report(note)
        if ended.failure and (words := " ".join(output.split())):
            return f"{ended.failure} (its output ends: {words[-_REPORTED_CHARS:]})"
        return ended.failure


def command_timeout_seconds(command: str) -> float:
    """Return the sum of the timeouts that the command line itself specifies, or 0.0 if there are none."""
    by_flag = (number for duration in _TIMEOUT_OPTION.findall(command) for number in _PART.findall(duration))
    given = (*by_flag, *_TIMEOUT_COMMAND.findall(command))
    return sum(float(number) * _SECONDS[unit or "s"] for number, unit in given)
