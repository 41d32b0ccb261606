"""``orchestray serve``: runs a complete node, including Ray, in the foreground as one process tree.

This process is the supervisor. It starts a Ray head, runs ``orchestray up`` against it, prints the node's
events, and stops everything on Ctrl-C or SIGTERM. It does not import Ray, so that it survives Ray's failures.
If Ray dies, or the actors cannot start, it kills the remaining processes and exits with status 1.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from shlex import quote
from types import FrameType
from typing import Any

from api.cli.demo import DemoSummary
from api.cli.descendants import adopt_orphans, kill_descendants
from api.cli.health import record_config_sources
from api.cli.killed_processes import KilledProcesses
from api.cli.output import Output
from api.cli.own_node import follow_events
from api.cli.preflight import PreflightError, check_host_ready, check_settings, node_lock
from api.cli.ray_head import HeadFailedError, RayHead
from api.cli.sandbox_options import add_sandbox_options, passed_sandbox_options, sandbox_image, sandbox_spec
from api.cli.service_manager import ServiceManager
from api.cli.work_directory import keep_logs_in, work_directory
from services.config import ConfigurationError, LoadedConfiguration, Settings, load, settings_for_demo
from services.host.ports import NoFreePortError
from services.host.processor_time import LoadAwareDeadline
from services.host.signal_event import SignalEvent
from services.model.request_errors import NOT_RELOADED
from services.sandbox.errors import SandboxError
from services.sandbox.kinds import DEFAULT_KIND, KINDS, find_server_binary

_UP_SECONDS = 180.0
_UP_AFTER_KILL_SECONDS = 30.0
"""The time left for a start in which a process was killed. It ignores the load, which the restarts cause."""
_DOWN_SECONDS = 4.0
_RELOAD_SECONDS = 30.0
_KILL_SECONDS = 3.0
_WATCH_SECONDS = 0.2


def run(argv: Sequence[str]) -> int:
    """Run until signalled, then return 0. Return 1 on failure (reason on stderr), or 2 for a usage error."""
    try:
        arguments = _parse(argv)
    except SystemExit as stop:  # argparse has printed the reason
        return int(stop.code or 0)
    try:
        return _Supervisor(arguments).run()
    except _StoppedError:
        return 0
    except (ConfigurationError, PreflightError, HeadFailedError, NoFreePortError, SandboxError) as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="orchestray serve", description="Run a node in the foreground, with its own Ray cluster."
    )
    parser.add_argument("--config", action="append", metavar="FILE", help="configuration file (JSON)")
    parser.add_argument("--port", type=_parse_port, help="web and API port (overrides ListenAddress)")
    parser.add_argument("--strict-config", action="store_true", help="treat unknown keys as errors")
    parser.add_argument("--dashboard", action="store_true", help="also run the Ray dashboard")
    sandbox = parser.add_argument_group("sandbox", "test servers on 127.0.0.1 that stop with the node")
    sandbox.add_argument(
        "--sandbox", nargs="?", choices=KINDS, const=DEFAULT_KIND, help=f"start a sandbox ({DEFAULT_KIND})"
    )
    add_sandbox_options(sandbox)
    return parser


def _parse_port(text: str) -> int:
    if not text.isascii() or not text.isdigit() or not 0 < int(text) < 65536:
        raise argparse.ArgumentTypeError("must be a number from 1 to 65535")
    return int(text)


def _parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = _parser()
    arguments = parser.parse_args(argv)
    if not arguments.sandbox and (stray := passed_sandbox_options(arguments)):
        parser.error(f"{', '.join(stray)}: only valid with --sandbox")
    if arguments.image and arguments.sandbox != "docker":
        parser.error("--image: only valid with --sandbox docker")
    return arguments


class _StoppedError(BaseException):
    """A stop signal arrived during a long call that does not check ``_stop`` itself."""


class _Supervisor:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self._manager = ServiceManager()
        self._arguments = arguments
        self._stop = SignalEvent()
        self._hangup = SignalEvent()
        self._interruptible = False
        self._sandbox: Any = None
        self._head: RayHead | None = None
        self._is_up = False
        self._output = Output()
        self._killed = KilledProcesses(self._output.say)

    def run(self) -> int:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._on_stop_signal)
        signal.signal(signal.SIGHUP, lambda *_: self._hangup.set())
        signal.signal(signal.SIGCHLD, lambda *_: self._killed.reap())
        adopt_orphans()
        with work_directory() as work:
            try:
                return self._serve(work)
            except HeadFailedError as error:
                self._killed.report(is_last=True)
                cause = self._killed.memory.recent_problem()
                raise HeadFailedError(f"{error}; {cause}" if cause else str(error)) from None
            finally:
                self._shut_down()

    def _on_stop_signal(self, _number: int, _frame: FrameType | None) -> None:
        self._stop.set()
        if self._interruptible:
            raise _StoppedError

    @contextmanager
    def _allow_interrupt(self) -> Iterator[None]:
        """Let a stop signal interrupt the block by raising _StoppedError."""
        self._interruptible = True
        try:
            if self._stop.is_set():
                raise _StoppedError
            yield
        finally:
            self._interruptible = False

    def _serve(self, work: Path) -> int:
        loaded = self._with_port_override(self._load_configuration(work), work)
        for warning in loaded.warnings:
            self._output.say(f"configuration: {warning}")
        settings = loaded.settings
        check_settings(settings)
        directory = settings.node_directory()
        with node_lock(directory):
            check_host_ready(settings, self._stop)
            record_config_sources(loaded.sources)
            keep_logs_in(directory, work)
            url = settings.own_url
            self._output.say(f"starting on {url}, state in {directory.absolute().parent}")
            self._head = RayHead(
                work / "r",
                dashboard=self._arguments.dashboard,
                token_file=directory / "ray-token",
                earlier_oom_kills=self._killed.memory.baseline,
            )
            self._head.start(self._stop)
            if not self._stop.is_set():
                self._start_actors(self._head, loaded)
            if self._stop.is_set():
                return 0
            self._output.say(f"serving {url}  (Ctrl-C stops everything)")
            self._notify_ready()
            if self._head.dashboard_url:
                dashboard, token = self._head.dashboard_url, self._head.token_file
                hint = f"to print it: cat {quote(str(token))}"
                self._output.say(f"Ray dashboard {dashboard}, token in {token} ({hint})")
            return self._watch(self._head, settings)

    def _notify_ready(self) -> None:
        """Report the start to systemd. ``orchestray up`` has returned, so the gateway is listening."""
        try:
            self._manager.notify_ready()
        except OSError as error:
            self._output.say(f"systemd could not be told that the node is ready: {error}")

    def _start_actors(self, head: RayHead, loaded: LoadedConfiguration) -> None:
        strict = ["--strict-config"] if self._arguments.strict_config else []
        files = [word for source in loaded.sources for word in ("--config", str(source))]
        code, output = head.orchestray(
            "up", *files, *strict, given_up=self._must_abort_start, patience=LoadAwareDeadline(_UP_SECONDS)
        )
        self._is_up = True  # some actors may be running even if the command failed
        if code != 0 and not self._stop.is_set():
            if head.exit_code() is not None:
                raise HeadFailedError(head.describe_exit())
            if self._killed.seconds_since_first > _UP_AFTER_KILL_SECONDS:
                raise HeadFailedError("the node cannot start, because its processes were killed")
            raise HeadFailedError(
                output or f"orchestray up ended with status {code} and no message: start again"
            )
        for line in output.splitlines():
            if line.startswith("store: "):  # Ray prints to the same stream
                self._output.say(line)

    def _must_abort_start(self) -> bool:
        self._killed.report()
        return self._stop.is_set() or self._killed.seconds_since_first > _UP_AFTER_KILL_SECONDS

    def _load_configuration(self, work: Path) -> LoadedConfiguration:
        """Load the ``--config`` files, or else those in the default locations, or else demo settings."""
        given = [Path(file) for file in self._arguments.config] if self._arguments.config else None
        loaded = load(given, strict=self._arguments.strict_config)
        self._output.follow(loaded.settings)
        if loaded.sources and not self._arguments.sandbox:
            return loaded
        layers = list(loaded.sources)
        if not layers:
            state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "orchestray"
            layers.append(_write_settings(work / "demo.json", _demo_settings(state)))
        if self._arguments.sandbox:
            from services.sandbox.serve import start_for_serve

            kind, spec = self._arguments.sandbox, sandbox_spec(self._arguments)
            note = {"mysql": ", downloaded on first use", "docker": " in containers"}.get(kind, "")
            self._output.say(f"starting a sandbox of {spec.servers} servers ({kind}{note})")
            with self._allow_interrupt():
                program = find_server_binary(
                    kind, sandbox_image(self._arguments), self._arguments.server_version or ""
                )
                self._sandbox = start_for_serve(work / "s", spec, program)
            overrides = self._sandbox.settings_overrides()
            if not loaded.sources:
                # The sandbox servers are removed after this run, so the store must be temporary too.
                overrides["SQLite3DataFile"] = str(work / "orchestray.db")
            layers.append(_write_settings(work / "sandbox.json", overrides))
        return load(layers, strict=self._arguments.strict_config)

    def _with_port_override(self, loaded: LoadedConfiguration, work: Path) -> LoadedConfiguration:
        if not self._arguments.port:
            return loaded
        address = f"{loaded.settings.ListenAddress.rpartition(':')[0]}:{self._arguments.port}"
        layer = _write_settings(work / "port.json", {"ListenAddress": address, "ListenSocket": ""})
        return load([*loaded.sources, layer], strict=self._arguments.strict_config)

    def _watch(self, head: RayHead, settings: Settings) -> int:
        summary = DemoSummary(settings)

        def print_event(event: Mapping[str, Any]) -> None:
            self._output.event(event)
            if self._sandbox is not None:
                summary.event(event)

        threading.Thread(
            target=follow_events, args=(settings, print_event), name="narrator", daemon=True
        ).start()
        if self._sandbox is not None:
            if self._sandbox.topology.spec.self_healing and not summary.await_lossless(
                self._sandbox.seed, self._stop
            ):
                self._output.say("warning: semi-sync is not on yet, so a failover can lose writes")
            for line in self._sandbox.describe():
                self._output.say(line)
        while not self._stop.wait(_WATCH_SECONDS):
            for line in summary.lines():
                self._output.say(line)
            if self._hangup.is_set():
                self._hangup.clear()
                self._reload(head)
            if head.exit_code() is not None:
                self._is_up = False
                raise HeadFailedError(head.describe_exit())
            self._killed.report()
            if actor := self._killed.unreplaced_actor(settings.node_directory()):
                raise HeadFailedError(f"Ray has not replaced the killed {actor} actor, so the node exits")
        self._output.say("stopping")
        return 0

    def _reload(self, head: RayHead) -> None:
        """Reload the configuration through Ray, because the HTTP API may require a login."""
        patience = LoadAwareDeadline(_RELOAD_SECONDS)
        code, output = head.orchestray("reload", given_up=self._stop.is_set, patience=patience)
        if code and not output.startswith(NOT_RELOADED):  # the actors may still carry it out
            output = (
                f"the reload is unconfirmed ({output}): repeat it unless a line here lists what has changed"
            )
        self._output.say(output)

    def _shut_down(self) -> None:
        if self._head is not None and self._is_up and self._head.exit_code() is None:
            # systemd's stop timeout does not grow on a busy host, so this deadline must not either.
            patience = LoadAwareDeadline(_DOWN_SECONDS, factor_max=1)
            self._head.orchestray("down", given_up=lambda: False, patience=patience)
        try:
            if self._sandbox is not None:
                self._sandbox.stop()
        finally:
            kill_descendants(_KILL_SECONDS)


def _demo_settings(state: Path) -> dict[str, Any]:
    settings = settings_for_demo(state / "orchestray.db").settings
    names = ("BackendDB", "SQLite3DataFile", "ListenAddress", "RecoverMasterClusterFilters")
    return {name: getattr(settings, name) for name in names}


def _write_settings(path: Path, settings: dict[str, Any]) -> Path:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(fd, "w") as file:
        json.dump(settings, file, indent=1)
    return path
