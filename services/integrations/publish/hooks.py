"""Hooks: the commands in the configuration for an event, run one after another in their order.

For each of them: its placeholders are filled in so that no value is executed as code. Its environment is that
of the service without secrets, plus the ``ORC_…`` variables. Its time and its output are limited. Its start
and its end are reported, with exit code, duration and output.

A command that ends with ``&`` is not waited for. It has a longer time limit, and its end is reported when it
comes.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum

import structlog

from services.host.tasks import TaskSet
from services.integrations.publish.hook_context import HookContext
from services.integrations.publish.processes import Limits, StopReason, never, run_shell_text
from services.integrations.publish.shell_text import UnsafeValueError, shell_text
from services.model.records.notes import Note, NoteCode

__all__ = ["HookKind", "HookPolicy", "HookRunner", "Report", "own_limit_seconds"]

Report = Callable[[str], Awaitable[None]]
"""Takes one line for the audit, also after the event, for commands that were not waited for."""

_ASYNCHRONOUS_MAX = 50
_SHOWN_CHARS = 200
_MASKED_CHARS = 4
_SPARE_SECONDS = 600.0
"""A command that has a time limit of its own may begin that late, and clean up after it."""
_NO_SECRETS = frozenset({"HOME", "HOSTNAME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "TMPDIR", "USER"})
"""These are passed on even if their value is also a password."""
_log = structlog.get_logger(__name__)
_SECONDS = {"s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0}
_PART = re.compile(r"(\d+(?:\.\d+)?)([smhd])")
_FLAG = re.compile(r"(?<!\S)--?timeout(?:=|\s+)['\"]?((?:\d+(?:\.\d+)?[smh])+)(?![\w.])")
"""Only with units: elsewhere a bare number may be milliseconds."""
_OPTIONS = r"(?:\s+(?:-[ks]\s*\S+|-\S+))*"
_PROGRAM = re.compile(rf"(?:^|[\s;&|('\"])timeout{_OPTIONS}\s+(\d+(?:\.\d+)?)([smhd]?)(?=\s)")
"""That of coreutils; a bare number is seconds."""


class HookKind(str, Enum):
    """The event. The value is the configuration key with its commands."""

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
    """The settings of hooks. ``secrets`` are texts that are never passed to a hook, logged or shown."""

    commands: Mapping[HookKind, tuple[str, ...]]
    fence_required: bool = True
    fails_recovery: bool = False
    """A hook after a recovery that fails makes it a failed one."""
    interpreter: str = "bash"
    seconds: float = 60.0
    pre_failover_seconds: float = 0.0
    """For PreFailoverProcesses; 0: ``seconds``, or more if the command limits itself to a longer time."""
    asynchronous_seconds: float = 3600.0
    rebuild_seconds: float = 86400.0
    output_bytes: int = 4096
    secrets: frozenset[str] = field(default=frozenset(), repr=False)

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """The service's variables, without Ray's and without secrets, and those of an event."""
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RAY_", "ORC_")) and (value not in self.secrets or name in _NO_SECRETS)
        }
        return {**inherited, **variables}

    def seconds_for(self, kind: HookKind, command: str) -> float:
        """How long a command that is waited for may take."""
        if kind in (HookKind.PRE_REBUILD, HookKind.REBUILD):
            return self.rebuild_seconds
        if kind is not HookKind.PRE_FAILOVER:
            return self.seconds
        own = own_limit_seconds(command)
        return self.pre_failover_seconds or max(self.seconds, own + _SPARE_SECONDS if own else 0.0)

    def masked(self, text: str) -> str:
        for secret in self.secrets:
            if len(secret) < _MASKED_CHARS:  # it would be in every text
                continue
            text = text.replace(secret, "***")
        return text


class HookRunner:
    """Belongs to one event loop. ``policy`` is called for each event."""

    def __init__(
        self, policy: Callable[[], HookPolicy], background: set[asyncio.Task[str]] | None = None
    ) -> None:
        """Runners that share ``background`` share the limit on commands that are not waited for."""
        self._policy = policy
        self._asynchronous = TaskSet()

    def has(self, kind: HookKind) -> bool:
        """Whether there is a command for this event."""
        return any(map(_runnable, self._policy().commands.get(kind, ())))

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
        stop_reason: StopReason = never,
    ) -> tuple[str, ...]:
        """Run the commands of an event. Returns those that failed, with reasons.

        The first failure skips the remaining commands, unless ``to_the_end``. ``stop_reason`` can end those
        that are waited for before their time.
        """
        event = _Event.of(kind, self._policy(), context, report, stop_reason)
        commands = [command for command in event.policy.commands.get(kind, ()) if _runnable(command)]
        failures: list[str] = []
        for number, command in enumerate(commands, 1):
            title = _Title(f"{kind.value} {number}", len(commands))
            failure = await self._run_one(event, title, command.strip())
            if failure:
                failures.append(f"{title}: {failure}")
                if not to_the_end:
                    break
        return tuple(failures)

    async def _run_one(self, event: _Event, title: _Title, command: str) -> str:
        """The reason if it failed; "" if not, or if it is not waited for."""
        policy, report = event.policy, event.report
        waits = not command.endswith("&")
        command = command.removesuffix("&").rstrip()
        shown = policy.masked(command if len(command) <= _SHOWN_CHARS else command[:_SHOWN_CHARS] + "…")
        try:
            text = shell_text(command, event.variables, policy.interpreter)
        except UnsafeValueError as error:
            await report(f"{title} not run: {error}: {shown}")
            return f"not run: {error}"
        await report(f"{title} begins{'' if waits else ', not waited for'}: {shown}")
        if waits:
            return await event.run(
                title, text, policy.seconds_for(event.kind, command), stop_reason=event.stop_reason
            )
        if len(self._asynchronous) >= _ASYNCHRONOUS_MAX:
            await report(f"{title} not run: {_ASYNCHRONOUS_MAX} others that are not waited for still run")
            return ""
        self._asynchronous.start(event.run(title, text, policy.asynchronous_seconds))
        return ""


def _runnable(command: str) -> bool:
    return bool(command.strip().removesuffix("&").strip())


@dataclass(frozen=True, slots=True)
class _Title:
    name: str
    commands: int

    def __str__(self) -> str:
        return f"{self.name} of {self.commands}"


@dataclass(frozen=True, slots=True)
class _Event:
    """What the commands of one event share."""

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
        """Those after take-master get arguments, and only two variables, as in orchestrator."""
        if kind is not HookKind.POST_TAKE_MASTER:
            return cls(kind, policy, context.variables(), (), report, stop_reason)
        servers = {
            "ORC_SUCCESSOR_HOST": f"{context.successor_host}:{context.successor_port}",
            "ORC_FAILED_HOST": f"{context.failed_host}:{context.failed_port}",
        }
        return cls(kind, policy, servers, tuple(servers.values()), report, stop_reason)

    async def run(self, title: _Title, text: str, seconds: float, *, stop_reason: StopReason = never) -> str:
        policy = self.policy
        limits = Limits(seconds, policy.output_bytes, stop_reason)
        environment = policy.environment(self.variables)
        ended = await run_shell_text(policy.interpreter, text, environment, limits, self.arguments)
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
        return ended.failure


def own_limit_seconds(command: str) -> float:
    """The limits in the command, one after another; 0.0 if there is none."""
    by_flag = (number for found in _FLAG.findall(command) for number in _PART.findall(found))
    given = (*by_flag, *_PROGRAM.findall(command))
    return sum(float(number) * _SECONDS[unit or "s"] for number, unit in given)
