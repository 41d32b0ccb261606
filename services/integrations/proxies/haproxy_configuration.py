"""Fills the shipped HAProxy template with real clusters and nodes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from services.integrations.proxies.haproxy import SUCCESSOR
from services.integrations.proxies.login_check import check_lines
from services.model.keys import InstanceKey

WRITER_PORT = 3306
PORTS_PER_CLUSTER = 10
_OFFSETS = {"writer": 0, "reader": 3, "binlog": 4}
_OWN_PORTS = (3303, 3305, 3308)
_MAX_PORT = 65535
_WRITER_CHECK = re.compile(r"    # The cut-off rule.*?(    default-server )check .*?(?=disabled )", re.DOTALL)
_UNPRIVILEGED = "    user haproxy\n    group haproxy\n"
"""The packages drop root only through the file that a filled template replaces."""
_RESOLVING = " init-addr libc,none"
"""A name that does not resolve then disables its server, instead of keeping HAProxy from starting."""


class ProxiedCluster(NamedTuple):
    alias: str
    servers: Sequence[InstanceKey]
    port: int
    """The writers' port. Those of the other listeners follow from it."""
    uses_sha2: bool
    checks_login: bool = True
    """Whether the replicas' checks log in. Otherwise they only connect, as in the template."""


class AgentNode(NamedTuple):
    agent: InstanceKey
    http_port: int
    http_host: str = ""
    uses_tls: bool = False


def fill_template(template: str, clusters: Sequence[ProxiedCluster], nodes: Sequence[AgentNode]) -> str:
    """Return the configuration. Raises ValueError if ports collide."""
    _check_ports(clusters)
    _header, *before, writer, reader, binlog, servers, successor, check, agent, pause = _sections(template)
    sections = ["# Printed by `orchestray template haproxy --cluster`. Print it again when servers change."]
    sections += (text.replace("\nglobal\n", f"\nglobal\n{_UNPRIVILEGED}") for text in before)
    for name, cluster in zip(_unique_names(cluster.alias for cluster in clusters), clusters, strict=True):
        for role, section in zip(_OFFSETS, (writer, reader, binlog), strict=True):
            sections.append(_listener(section.replace("orders-", f"{name}-"), role, cluster))
        reached = (f"server {label} {_address(key)}" for label, key in _labelled(cluster))
        asked = (
            f"server any 127.0.0.1:3303 {_agent_send(SUCCESSOR, key, cluster)}" for key in cluster.servers[:1]
        )
        sections.append(_with_servers(servers.replace("orders-", f"{name}-"), reached))
        sections.append(_with_servers(successor.replace("orders-", f"{name}-"), asked))
    lines = (_node_line(number, node) for number, node in enumerate(nodes, 1))
    if not any(node.http_port for node in nodes):  # a single node with ListenSocket: check the agent's port
        agent = re.sub(r" +option httpchk .*\n", "", agent)
    sections += [check, _with_servers(agent.replace(" port 3000", ""), lines), pause]
    return "\n\n".join(sections) + "\n"


def routes_to_append(template: str, clusters: Sequence[ProxiedCluster], nodes: Sequence[AgentNode]) -> str:
    """Return the filled template for the end of an existing file, which names HAProxy's user.

    It sets the folder for the state itself, so that a running HAProxy needs no restart for its new unit.
    """
    _, *sections = _sections(fill_template(template, clusters, nodes))
    return (
        "\n\n".join(sections).replace(_UNPRIVILEGED, "    presetenv HAPROXY_STATE_DIR /run/haproxy-state\n")
        + "\n"
    )


def without_cut_off_rule(configuration: str) -> str:
    """Return the template, filled or not, for a proxy that keeps its writer even when it is cut off."""
    sections = (text for text in _sections(configuration) if not text.startswith("# For the cut-off rule"))
    return "\n\n".join(_WRITER_CHECK.sub(r"\1", text) for text in sections) + "\n"


def _sections(configuration: str) -> list[str]:
    return configuration.rstrip("\n").split("\n\n")


def _check_ports(clusters: Iterable[ProxiedCluster]) -> None:
    """HAProxy would share a port between two listeners, and so send clients to either cluster."""
    owners = dict.fromkeys(_OWN_PORTS, "HAProxy itself")
    for cluster in clusters:
        for port in (cluster.port + offset for offset in _OFFSETS.values()):
            if port in owners or not 0 < port <= _MAX_PORT:
                why = f"is used for {owners[port]}" if port in owners else "is not valid"
                raise ValueError(f"{cluster.alias} needs port {port}, which {why}: use --cluster ALIAS=PORT")
            owners[port] = cluster.alias


def _listener(section: str, role: str, cluster: ProxiedCluster) -> str:
    section = re.sub(r"bind :\d+", f"bind :{cluster.port + _OFFSETS[role]}", section)
    if cluster.checks_login and role != "writer":
        check = "".join(f"    {line}\n" for line in check_lines(uses_sha2=cluster.uses_sha2))
        section = section.replace("    timeout connect ", f"{check}    timeout connect ")
    lines = (
        f"server {name} {_address(key)} {_agent_send(role, key, cluster)}" for name, key in _labelled(cluster)
    )
    return _with_servers(section, lines)


def _labelled(cluster: ProxiedCluster) -> Iterable[tuple[str, InstanceKey]]:
    return zip(_unique_names(map(_short, cluster.servers)), cluster.servers, strict=True)


def _agent_send(role: str, key: InstanceKey, cluster: ProxiedCluster) -> str:
    return f'agent-send "hold {role} {_escaped(f"{key} {cluster.alias}")}\\n"'


def _with_servers(section: str, lines: Iterable[str]) -> str:
    """Replace the example servers, which follow the section's ``default-server`` line."""
    end = section.index("\n", section.index("    default-server "))
    return section[:end] + _RESOLVING + "".join(f"\n    {line}" for line in lines)


def _node_line(number: int, node: AgentNode) -> str:
    words = ["server", f"orc-{number}", _address(node.agent)]
    if node.http_port:
        words.append(f"port {node.http_port}")
    if node.http_host not in ("", node.agent.hostname):
        words.append(f"addr {_address(InstanceKey(node.http_host, node.http_port))}")
    if node.uses_tls and node.http_port:
        words.append("check-ssl verify none")
    return " ".join(words)


def _short(key: InstanceKey) -> str:
    return key.hostname if key.port == WRITER_PORT else str(key)


def _unique_names(texts: Iterable[str]) -> list[str]:
    """Return names of the characters that HAProxy allows."""
    names: dict[str, None] = {}
    for text in texts:
        name = re.sub(r"[^\w.-]", "_", text, flags=re.ASCII)
        while name in names:
            name += "_"
        names[name] = None
    return list(names)


def _address(key: InstanceKey) -> str:
    if not re.fullmatch(r"[\w.:\[\]-]+", str(key), flags=re.ASCII):
        raise ValueError(f"HAProxy cannot use the address {str(key)!r}: correct that server's report_host")
    return str(key)


def _escaped(text: str) -> str:
    """Escape text for double quotes, within which HAProxy would expand variables."""
    return re.sub(r'["\\$#\x00-\x1f]', lambda found: f"\\x{ord(found[0]):02x}", text)
