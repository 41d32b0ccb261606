"""``orchestray template [NAME]``: prints a deployment file, so that an installation needs no checkout.

This module must not import a dependency: ``constraints`` is printed before pip installs them.
"""

from __future__ import annotations

import argparse
import difflib
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from api.cli.closed_pipe import discard_output

_PROGRAM = "orchestray template"
_ROOT = Path(__file__).resolve().parents[2]
"""The checkout, or the installed package, which has the files at the same relative paths."""
_CLIENT_FLAGS = {
    "config": ("FILE", "the configuration of this host's node, for its address and login"),
    "U": ("URL", "the nodes, in place of ORCHESTRATOR_API"),
    "b": ("USER:PASSWORD", "basic authentication"),
    "e": ("NAME:VALUE", "an authentication header"),
}


class Template(NamedTuple):
    path: str
    description: str


TEMPLATES = {
    "constraints": Template("constraints.txt", "the tested versions of all dependencies, for pip install -c"),
    "config": Template(
        "deploy/orchestray.conf.json", "production configuration for one of three raft nodes, with TLS"
    ),
    "systemd": Template("deploy/systemd/orchestray.service", "systemd unit of a node"),
    "systemd-hardening": Template(
        "deploy/systemd/hardening.conf", "stricter settings for that unit, if no hook needs sudo"
    ),
    "systemd-head": Template(
        "deploy/systemd/orchestray-head.service", "systemd unit of the head of a Ray cluster"
    ),
    "systemd-worker": Template("deploy/systemd/orchestray-worker.service", "systemd unit of a Ray worker"),
    "ray-env": Template("deploy/systemd/ray.env", "Ray's settings for the head and the workers"),
    "kubernetes": Template("deploy/kubernetes/orchestray.yaml", "Kubernetes manifests for three raft nodes"),
    "kubernetes-maintenance": Template(
        "deploy/kubernetes/maintenance.yaml", "pod for restoring a store or recovering raft"
    ),
    "alerts": Template("deploy/prometheus/orchestray.rules.yml", "Prometheus alert rules"),
    "dashboard": Template("deploy/grafana/orchestray.json", "Grafana dashboard"),
    "haproxy": Template(
        "deploy/haproxy/routing.cfg",
        "HAProxy configuration that routes clients to the master and the readers",
    ),
    "haproxy-reload": Template("deploy/haproxy/reload", "script that keeps the writer when HAProxy reloads"),
    "haproxy-systemd": Template(
        "deploy/haproxy/reload.conf", "settings for HAProxy's unit that use that script"
    ),
    "haproxy-mysql-check": Template(
        "deploy/haproxy/mysql-check.cfg", "HAProxy health check that logs in to MySQL 8 and newer"
    ),
    "haproxy-backend": Template(
        "deploy/haproxy/backend.cfg", "HAProxy configuration for a Galera or Group Replication backend"
    ),
    "haproxy-check-writer": Template("deploy/haproxy/check-writer", "check script for haproxy-backend"),
    "keepalived": Template(
        "deploy/keepalived/keepalived.conf", "keepalived configuration for a virtual IP address on the master"
    ),
    "keepalived-check": Template("deploy/keepalived/may-hold-address", "check script for keepalived"),
    "mariadb-rebuild": Template(
        "deploy/mariadb-rebuild", "script for RebuildProcesses that rebuilds a MariaDB server"
    ),
    "apply-missing-binlogs": Template(
        "deploy/hooks/apply-missing-binlogs",
        "hook for PreFailoverProcesses that applies a dead master's binary logs",
    ),
}


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog=_PROGRAM, description="Print a deployment file, such as a systemd unit or the alert rules."
    )
    parser.add_argument("name", nargs="?", metavar="NAME", help="the template; omit it to list all")
    parser.add_argument(
        "--cluster",
        action="append",
        metavar="ALIAS[=PORT]",
        help="for haproxy: fill in this cluster's servers and the nodes. Repeat it for more clusters. "
        "PORT is the writers' port (3306, 3316 and so on)",
    )
    parser.add_argument(
        "--login-check",
        action="store_true",
        help="with --cluster: let the checks log in as haproxy, without testing that login from this host",
    )
    parser.add_argument(
        "--no-cut-off-rule",
        action="store_true",
        help="for haproxy: keep the writer on a proxy that reaches neither a leader nor any other server, "
        "although it may then serve stale rows",
    )
    for flag, (value, what) in _CLIENT_FLAGS.items():
        parser.add_argument(
            f"--{flag}" if flag[1:] else f"-{flag}", metavar=value, help=f"with --cluster: {what}"
        )
    arguments = parser.parse_args(words)
    name = arguments.name
    if arguments.cluster and name != "haproxy":
        parser.error("--cluster applies only to the template haproxy")
    if arguments.no_cut_off_rule and name != "haproxy":
        parser.error("--no-cut-off-rule applies only to the template haproxy")
    if arguments.login_check and not arguments.cluster:
        parser.error("--login-check needs --cluster")
    if name is not None and name not in TEMPLATES:
        similar = difflib.get_close_matches(name, TEMPLATES, n=1)
        advice = f"did you mean {similar[0]}?" if similar else f"`{_PROGRAM}` lists the names"
        print(f"{_PROGRAM}: unknown template {name!r}; {advice}", file=sys.stderr)
        return 2
    try:
        # Bytes keep the output independent of the locale.
        content = _listing().encode() if name is None else _read(name)
        content = _filled(arguments) if arguments.cluster else content
        sys.stdout.buffer.write(_without_cut_off_rule(content) if arguments.no_cut_off_rule else content)
        sys.stdout.buffer.flush()
    except ValueError as error:
        print(f"{_PROGRAM}: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        discard_output()
        if not isinstance(error, BrokenPipeError):
            print(f"{_PROGRAM}: {error}", file=sys.stderr)
        return 1
    return 0


def read_file(path: str) -> str:
    """Return a file of the package, by its path in a checkout."""
    return (_ROOT / path).read_text(encoding="utf-8")


def _read(name: str) -> bytes:
    return (_ROOT / TEMPLATES[name].path).read_bytes()


def _filled(arguments: argparse.Namespace) -> bytes:
    from api.cli.haproxy_template import read_addresses
    from services.integrations.proxies.haproxy_configuration import fill_template
    from services.model.escaping import one_line

    def warn(text: str) -> None:
        sys.stderr.write(f"{_PROGRAM}: warning: {one_line(text)}\n")

    values = vars(arguments)
    words = [word for flag in _CLIENT_FLAGS if values[flag] for word in (f"-{flag}", values[flag])]
    clusters, nodes = read_addresses(arguments.cluster, words, warn, tests_login=not arguments.login_check)
    return fill_template(_read("haproxy").decode(), clusters, nodes).encode()


def _without_cut_off_rule(content: bytes) -> bytes:
    from services.integrations.proxies.haproxy_configuration import without_cut_off_rule

    return without_cut_off_rule(content.decode()).encode()


def _listing() -> str:
    width = max(map(len, TEMPLATES))
    return "".join(f"{name:{width}}  {template.description}\n" for name, template in TEMPLATES.items())
