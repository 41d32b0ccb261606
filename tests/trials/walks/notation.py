"""Reads and writes walks as text, so that a test can keep a walk without depending on ``walk_of``.

A file is in INI format, with one section for each walk::

    [the name of the walk]
    cluster = mysql; lossless; m>a a>b; hosts amb; rejoin rebuild; InnoDB; policy lossless.block
    steps = restore: snapshot (bam, soon, on master); fault: master isolated (mab, lasts 1, outgoing)

``cluster`` gives the flavour, the durability, each source and its replica, the sort order of the host names,
the ``RejoinPolicy`` and the schema. A ``policy``, ``relay_log_recovery``, ``sync_relay_log`` and
``performance_schema`` may follow. A server's name is one letter, and ``m`` is the first master.

A step gives its kind, its variant and its ``order`` of servers. Unless it says otherwise, it hits a replica,
lasts for no further event, cuts both directions, and is followed by the next step once the cluster has
healed. Only partitions use the direction.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from configparser import ConfigParser
from pathlib import Path

from pydantic import TypeAdapter

from tests.trials.scenario import Fault, Replica
from tests.trials.walks.walk import VARIANTS, Kind, Pace, Step, Walk

_LINE_WIDTH = 130
_KINDS = {kind: kind.name.lower().replace("_", " ") for kind in Kind}
_STEP = re.compile(r"(?P<kind>[^:]+): (?P<variant>.+) \((?P<details>.*)\)")
_CLUSTER_FLAGS = ("relay_log_recovery", "sync_relay_log", "performance_schema")
_DIRECTIONS = ("outgoing", "incoming")
_PACES = tuple(pace.value for pace in Pace)
_WALK = TypeAdapter(Walk)


# Reading


def read_walks(file: Path) -> list[Walk]:
    return [parse_walk(name, fields) for name, fields in parse_sections(file.read_text()).items()]


def parse_sections(text: str) -> dict[str, dict[str, str]]:
    """Return the fields of each section, by the section's name."""
    parser = ConfigParser(delimiters=("=",), interpolation=None)
    parser.read_string(text)
    return {name: dict(parser[name]) for name in parser.sections()}


def split_phrases(text: str) -> list[str]:
    return [" ".join(phrase.split()) for phrase in text.split(";") if phrase.strip()]


def parse_options(phrases: list[str], *, flags: Collection[str], keys: Collection[str]) -> dict[str, str]:
    """Map each flag to an empty string, and each key to the word after it. Reject any other phrase."""
    options = {}
    for phrase in phrases:
        key, _, value = phrase.partition(" ")
        if phrase in flags:
            options[phrase] = ""
        elif key in keys and value:
            options[key] = value
        else:
            raise ValueError(f"unknown option: {phrase}")
    return options


def parse_walk(name: str, fields: Mapping[str, str]) -> Walk:
    flavour, durability, links, hosts, rejoin, schema, *rest = split_phrases(fields["cluster"])
    options = parse_options([hosts, rejoin, *rest], flags=_CLUSTER_FLAGS, keys=("hosts", "rejoin", "policy"))
    pairs = [link.split(">") for link in links.split()]
    cluster = {
        "name": name,
        "flavour": flavour,
        "durability": durability,
        "replicas": [Replica(replica, source=source) for source, replica in pairs],
        "fault": Fault.KILL,
        "order": tuple(options["hosts"]),
        "relay_log_recovery": "relay_log_recovery" in options,
        "performance_schema": "performance_schema" in options,
        "policy": options.get("policy", ""),
    }
    return _WALK.validate_python(
        {
            "cluster": cluster,
            "steps": [_parse_step(text) for text in split_phrases(fields["steps"])],
            "rejoin_policy": options["rejoin"],
            "schema": schema,
            "sync_relay_log": "sync_relay_log" in options,
        }
    )


def _parse_step(text: str) -> dict[str, object]:
    match = _STEP.fullmatch(text)
    kind = next((kind for kind, label in _KINDS.items() if match and label == match["kind"]), None)
    if match is None or kind is None or match["variant"] not in VARIANTS[kind]:
        raise ValueError(f"unknown step: {text}")
    order, *details = match["details"].split(", ")
    options = parse_options(details, flags=(*_PACES, *_DIRECTIONS, "on master"), keys=("lasts",))
    return {
        "kind": kind,
        "variant": match["variant"],
        "pace": next((pace for pace in _PACES if pace in options), Pace.HEALED),
        "lasts": options.get("lasts", 0),
        "on_master": "on master" in options,
        "order": tuple(order),
        "direction": next((direction for direction in _DIRECTIONS if direction in options), "both"),
    }


# Writing


def join_phrases(*phrases: str) -> str:
    return "; ".join(filter(None, phrases))


def format_section(name: str, fields: Mapping[str, str]) -> str:
    """Return the text of one section. A long field is wrapped between its phrases."""
    lines = [f"[{name}]"]
    for key, value in fields.items():
        first, *rest = split_phrases(value) or [""]
        lines.append(f"{key} = {first}")
        for phrase in rest:
            if len(lines[-1]) + len(phrase) + 3 > _LINE_WIDTH:
                lines[-1] += ";"
                lines.append(f"    {phrase}")
            else:
                lines[-1] += f"; {phrase}"
    return "\n".join(lines) + "\n"


def walk_fields(walk: Walk) -> dict[str, str]:
    """Return the fields that describe a walk. Raise ValueError if they would omit a part of it."""
    cluster = walk.cluster
    fields = {
        "cluster": join_phrases(
            cluster.flavour,
            cluster.durability,
            " ".join(f"{replica.source}>{replica.name}" for replica in cluster.replicas),
            f"hosts {''.join(cluster.names)}",
            f"rejoin {walk.rejoin_policy}",
            walk.schema,
            cluster.policy and f"policy {cluster.policy}",
            "relay_log_recovery" * cluster.relay_log_recovery,
            "sync_relay_log" * walk.sync_relay_log,
            "performance_schema" * cluster.performance_schema,
        ),
        "steps": join_phrases(*map(_format_step, walk.steps)),
    }
    if parse_walk(walk.name, fields) != walk:
        raise ValueError(f"the notation cannot express all of {walk!r}")
    return fields


def _format_step(step: Step) -> str:
    details = [
        "on master" * step.on_master,
        step.pace.value * (step.pace is not Pace.HEALED),
        f"lasts {step.lasts}" * bool(step.lasts),
        step.direction * (step.direction != "both"),
    ]
    return f"{_KINDS[step.kind]}: {step.variant} ({', '.join([''.join(step.order), *filter(None, details)])})"
