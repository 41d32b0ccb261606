"""Runs sandbox servers in Docker containers.

A container uses the host's network, mounts the server's directories at the same paths, and runs as the
current user. Its server therefore listens on loopback, and can be inspected and signalled like a local
process. The container is removed when it exits.

If a server must die with this process, the container's standard input is attached to this process. A shell in
the container kills the server when that input is closed.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from services.host.processes import Process
from services.sandbox.binaries import Mysqld
from services.sandbox.errors import BinaryNotFoundError, ServerFailedError
from services.sandbox.flavours import MARIADB, MYSQL
from services.sandbox.processes import Child

DEFAULT_IMAGE = "mysql:8.4"

_LABEL = "orchestray.sandbox"  # the label's value is the server's directory
_DEFAULT_SOCKET = "unix:///var/run/docker.sock"
_ENGINE_SECONDS = 60  # timeout for one Docker API call
_START_SECONDS = 20.0
_LOG_CHARACTERS = 2000
_ATTACHED_SCRIPT = """
log=$1; shift
exec 3<&0
"$@" >>"$log" 2>&1 3<&- </dev/null & server=$!
(cat <&3 >/dev/null; kill -9 $server) &
wait $server
"""
_DETACHED_SCRIPT = 'log=$1; shift; exec "$@" >>"$log" 2>&1'


@dataclass(frozen=True, slots=True)
class ContainerMysqld(Mysqld):
    """A server binary in a Docker image. ``path`` is the name of the binary inside ``image``."""

    image: str = DEFAULT_IMAGE

    @property
    def identity(self) -> str:
        return f"{self.image} {self.version}"

    def run(
        self, arguments: Sequence[str], *, folder: Path, timeout_seconds: float, script: str = ""
    ) -> subprocess.CompletedProcess[str]:
        assert not script, "only MariaDB needs a bootstrap script"
        command = [str(self.path), *arguments]
        with _engine(timeout_seconds) as engine:
            code, output = _run(engine, self.image, command, folder, timeout_seconds)
        return subprocess.CompletedProcess(command, code, "", output)

    def spawn(self, arguments: Sequence[str], *, log: Path, directory: Path, die_with_parent: bool) -> Child:
        script = _ATTACHED_SCRIPT if die_with_parent else _DETACHED_SCRIPT
        command = ["-c", script, "sh", str(log), str(self.path), *arguments]
        log.touch(mode=0o600)
        try:
            return _Container(self.image, command, directory, attached=die_with_parent)
        except OSError as error:
            output = log.read_text(errors="replace")[-_LOG_CHARACTERS:]
            raise ServerFailedError(f"cannot start a {self.image} container: {error}\n{output}") from error


class _Container:
    """A ``Child`` that runs in its own container. The constructor raises OSError if it fails to start."""

    def __init__(self, image: str, command: list[str], folder: Path, *, attached: bool) -> None:
        self._engine = engine = connect_docker(_ENGINE_SECONDS)
        self._input: Any = None
        self._id = ""
        import docker

        try:
            created = engine.api.create_container(
                image,
                command,
                entrypoint=["sh"],
                user=_user(),
                labels={_LABEL: str(folder)},
                stdin_open=attached,
                host_config=engine.api.create_host_config(
                    binds=[f"{folder}:{folder}"], network_mode="host", auto_remove=True
                ),
            )
            self._id = created["Id"]
            if attached:
                self._input = engine.api.attach_socket(self._id, {"stdin": 1, "stream": 1})
            engine.api.start(self._id)
            self.pid = self._find_server_pid(command[-1])
            self._process = Process.of(self.pid)
        except (docker.errors.DockerException, OSError) as error:
            with contextlib.suppress(docker.errors.DockerException, OSError):  # exited or never created
                engine.api.remove_container(self._id, force=True)
            self._release()
            raise OSError(str(error)) from error

    def poll(self) -> int | None:
        return None if self._process.is_alive else 1  # the real exit code is removed with the container

    def wait(self, timeout: float | None = None) -> int:
        if not self._process.wait_for_exit(_ENGINE_SECONDS if timeout is None else timeout):
            raise subprocess.TimeoutExpired("container", timeout or _ENGINE_SECONDS)
        self._release()
        return 1

    def _release(self) -> None:
        if self._input is not None:
            raw = self._input._sock  # closing the stream does not close the socket
            self._input._response.close()  # it owns the stream
            raw.close()
            self._input = None
        self._engine.close()

    def _find_server_pid(self, last_argument: str) -> int:
        """Return the server's pid on the host, skipping the wrapper shell, which has the same arguments."""
        deadline = time.monotonic() + _START_SECONDS
        while time.monotonic() < deadline:
            for pid, command in self._engine.api.top(self._id, "-eo pid,args")["Processes"]:
                if command.endswith(last_argument) and not command.startswith("sh "):
                    return int(pid)
            time.sleep(0.02)
        raise OSError(f"the server process did not appear within {_START_SECONDS} s")


def find_in_image(image: str) -> Mysqld:
    """Find the MySQL server in an image, pulling the image if necessary.

    Raises BinaryNotFoundError if Docker is unreachable, or the image is missing or lacks MySQL 8.4 or newer.
    """
    with _engine(_ENGINE_SECONDS) as engine:
        import docker

        try:
            engine.images.get(image)
        except docker.errors.ImageNotFound:
            try:
                engine.images.pull(image)
            except (docker.errors.DockerException, OSError) as error:
                text = (
                    f"the image {image} is missing and could not be pulled ({error}); choose one with --image"
                )
                raise BinaryNotFoundError(text) from error
        try:
            command = ["mysqld", "--no-defaults", "--version"]
            code, output = _run(engine, image, command, None, _ENGINE_SECONDS)
        except OSError as error:
            raise BinaryNotFoundError(f"the image {image} has no working mysqld: {error}") from error
    match = re.search(r"Ver (\d+)\.(\d+)(\.[\w.-]+)?", output)
    if code != 0 or match is None:
        raise BinaryNotFoundError(f"the image {image} has no working mysqld: {output.strip()[-300:]}")
    if MARIADB.name in output.lower() or (int(match[1]), int(match[2])) < MYSQL.minimum_version:
        raise BinaryNotFoundError(f"the image {image} has {match[0]}; MySQL 8.4 or newer is needed")
    return ContainerMysqld(Path("mysqld"), match[0].removeprefix("Ver "), image=image)


def kill_containers(folder: Path) -> None:
    """Kill the containers of all servers under ``folder``. Raises BinaryNotFoundError."""
    with _engine(_ENGINE_SECONDS) as engine:
        import docker

        for container in engine.containers.list(filters={"label": _LABEL}, ignore_removed=True):
            if Path(container.labels[_LABEL]).is_relative_to(folder):
                with contextlib.suppress(docker.errors.APIError):  # the container has already exited
                    container.kill()


def _run(
    engine: Any, image: str, command: list[str], folder: Path | None, timeout_seconds: float
) -> tuple[int, str]:
    """Run a command in a container; return its exit code and output. Raises OSError or TimeoutExpired."""
    import docker

    try:
        container = engine.containers.create(
            image,
            command[1:],
            entrypoint=command[:1],
            user=_user(),
            network_mode="none",
            volumes=[f"{folder}:{folder}"] if folder else [],
        )
        try:
            container.start()
            code = container.wait(timeout=timeout_seconds)["StatusCode"]
            return int(code), container.logs().decode(errors="replace")
        finally:
            container.remove(force=True)
    except docker.errors.DockerException as error:
        raise OSError(f"{image}: {error}") from error


def _user() -> str:
    return f"{os.geteuid()}:{os.getegid()}"


def _engine(timeout_seconds: float) -> contextlib.closing[Any]:
    return contextlib.closing(connect_docker(timeout_seconds))


def connect_docker(timeout_seconds: float) -> Any:
    """Connect to the Docker engine at DOCKER_HOST or the default socket. The caller must close the client.

    Raises BinaryNotFoundError.
    """
    try:
        import docker
    except ModuleNotFoundError:
        command = "pip install 'orchestray[docker]'"
        raise BinaryNotFoundError(f"the Python package docker is missing; install it: {command}") from None
    try:
        _check_socket(os.environ.get("DOCKER_HOST") or _DEFAULT_SOCKET, timeout_seconds)
        return docker.from_env(timeout=timeout_seconds)
    except (docker.errors.DockerException, OSError) as error:
        text = f"no Docker engine is reachable ({error}); start one, or set DOCKER_HOST to its address"
        raise BinaryNotFoundError(text) from error


def _check_socket(address: str, timeout_seconds: float) -> None:
    """Raise OSError if the Unix socket is unreachable. In that case docker would leak its own socket."""
    scheme, _, path = address.partition("://")
    if scheme == "unix":
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
            probe.settimeout(timeout_seconds)
            probe.connect(path)
