"""What a host should have, and the POSIX shell script that installs it."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from services.model.instance import Instance
from services.planning.setup.model import ServerSetup

SERVER_FOLDER = "/etc/mysql/orchestray"
"""AppArmor and SELinux let a server read below /etc/mysql, on every distribution."""
_OPTIONS = f"{SERVER_FOLDER}/zz-orchestray.cnf"
_HAPROXY = "/etc/haproxy/haproxy.cfg"
_HAPROXY_RELOAD = "/usr/local/sbin/haproxy-reload"
_HAPROXY_UNIT = "/etc/systemd/system/haproxy.service.d/reload.conf"


class Role(StrEnum):
    """Each has its shell functions in deploy/setup."""

    DATABASE = "database"
    NODE = "node"
    PROXY = "proxy"


@dataclass(frozen=True, slots=True)
class HostFile:
    path: str
    content: str = field(repr=False)
    mode: str = "644"
    owner: str = "root:root"

    @property
    def installation(self) -> tuple[str, ...]:
        return "put", self.path, self.mode, self.owner


@dataclass(frozen=True, slots=True)
class HostScript:
    role: Role
    host: str
    files: Sequence[HostFile]
    calls: Sequence[Sequence[str]]
    """The role's functions with their arguments, in order. All files are staged first."""
    port: int = 0
    """It tells several servers on one host apart."""

    @property
    def name(self) -> str:
        place = self.host if self.port in (0, 3306) else f"{self.host}_{self.port}"
        return f"{re.sub(r'[^A-Za-z0-9.-]', '_', place)}.{self.role}.sh"


def certificate_paths(port: int) -> tuple[str, str]:
    return f"{SERVER_FOLDER}/{port}.pem", f"{SERVER_FOLDER}/{port}.key"


def certificate_options(server: Instance) -> dict[str, str]:
    """MySQL checks its own certificate against ``ssl_ca``. The certificate's file ends with the CA."""
    certificate, key = certificate_paths(server.key.port)
    return {"ssl_cert": certificate, "ssl_key": key} | ({} if server.is_mariadb else {"ssl_ca": certificate})


def database_script(
    host: str, server: ServerSetup, options: str, pair: tuple[str, str] | None, rebuild_key: str
) -> HostScript:
    """``pair`` has the certificate and its key. It is installed first, as the options refer to it."""
    port, files = server.instance.key.port, list[HostFile]()
    calls: list[Sequence[str]] = [("find_server", server.variables["hostname"], server.variables["pid_file"])]
    if pair:
        files += map(HostFile, certificate_paths(port), pair, strict=True)
        calls.append(("install_certificate", *certificate_paths(port)))
    if options:
        files.append(HostFile(_OPTIONS, options))
        calls.append(("install_options",))
    if rebuild_key:
        calls.append(("admit_rebuilds", rebuild_key))
    return HostScript(Role.DATABASE, host, files, calls, port)


def node_checks(host: str, origin: str, release: str) -> list[Sequence[str]]:
    """Return the calls that refuse a node's host. ``origin`` is the node on which setup runs."""
    return [("check_version", release), *([] if host == origin else [("check_origin", origin)])]


def node_script(
    host: str, checks: Sequence[Sequence[str]], files: Sequence[HostFile], ssh: Sequence[str]
) -> HostScript:
    """``ssh`` has the path of the key for rebuilds and then the database hosts, if there are rebuilds."""
    calls = [*checks, ("check_configuration",), *(file.installation for file in files)]
    calls += [("reach_servers", *ssh)] if ssh else []
    return HostScript(Role.NODE, host, files, [*calls, ("activate", *(file.path for file in files))])


def proxy_script(host: str, routes: str, reload: str, unit: str) -> HostScript:
    helpers = HostFile(_HAPROXY_RELOAD, reload, "755"), HostFile(_HAPROXY_UNIT, unit)
    calls = [
        ("merge_routes",),
        *(file.installation for file in helpers),
        ("put_like", _HAPROXY, "644", "root:root"),
        ("activate", _HAPROXY, _HAPROXY_RELOAD, _HAPROXY_UNIT),
    ]
    return HostScript(Role.PROXY, host, (HostFile(_HAPROXY, routes), *helpers), calls)


def render(script: HostScript, libraries: Mapping[str, str]) -> str:
    """The script only defines functions until its last line, so that a cut-off copy does nothing."""
    return "\n".join(_lines(script, libraries)) + "\n"


def _lines(script: HostScript, libraries: Mapping[str, str]) -> Iterator[str]:
    yield "#!/bin/sh"
    yield f"# Written by `orchestray setup` for the {script.role} host {script.host!r}. Run it there as root."
    yield "# It can be repeated. What it replaces is kept below /var/lib/orchestray-setup/backups."
    yield from (libraries["common"], libraries[script.role], "main() {", "begin")
    for file in script.files:
        end = "END_OF_FILE"
        while end in file.content:
            end += "_"
        yield from (f"stage {shlex.quote(file.path)} <<'{end}'", file.content.removesuffix("\n"), end)
    yield from map(shlex.join, script.calls)
    yield from ("}", "main </dev/null")
