"""``orchestray analyze [--config FILE] [--json] FILE``: analyses a saved topology without a running node.

The file holds a response from ``/api/all-instances``: a JSON array of instances, or an envelope with that
array in ``Details``. Replication depths, clusters and poll results are taken from the file. Missing fields
are derived from the replication topology. The output matches ``orchestray -c replication-analysis``.

The exit status is 0 if the file was analysed, even if problems were found; 1 if it could not be analysed,
with a one-line reason on stderr; and 2 for a usage error.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from api.cli.closed_pipe import discard_output
from api.wire.analyses import analysis_to_wire
from api.wire.codecs import dumps
from api.wire.instance_reading import WireError, instance_from_wire
from services.analysis import AnalysisPolicy, ReplicationAnalysis, analyze
from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.topology.tree import Cluster, Topology, TreePolicy, derive, suggested_alias

MAX_FILE_BYTES = 512 * 1024 * 1024
"""The size limit of the input, about 100,000 instances. A larger file is rejected to save memory."""

_PROGRAM = "orchestray analyze"

_DERIVED_FIELDS = {
    "ClusterName": "cluster_name",
    "ReplicationDepth": "replication_depth",
    "IsCoMaster": "is_co_master",
    "AncestryUUID": "ancestry_uuid",
    "GtidErrant": "gtid_errant",
    "IsLastCheckValid": "is_last_check_valid",
    "IsUpToDate": "is_up_to_date",
    "IsRecentlyChecked": "is_recently_checked",
}
"""Maps the JSON fields that are derived when missing to their ``Instance`` attributes."""


class AnalyzeError(Exception):
    """The input file or the configuration is unusable."""


def run(argv: Sequence[str]) -> int:
    """Run the command with the arguments that follow ``analyze``, and return the exit status."""
    parser = argparse.ArgumentParser(
        prog=_PROGRAM, description="List the problems of a topology that was saved from /api/all-instances."
    )
    parser.add_argument("--config", metavar="FILE", help="configuration with thresholds and filters")
    parser.add_argument("--json", action="store_true", help="print the analysis as JSON, as the API does")
    parser.add_argument("file", metavar="FILE", help='instances as JSON; "-" reads standard input')
    try:
        options = parser.parse_args(argv)
    except SystemExit as stop:  # argparse has printed the error, or the help (status 0)
        return stop.code if isinstance(stop.code, int) else 2
    try:
        entries = analyze_text(_read(options.file), _load_policy(options.config))
        _print(entries, as_json=options.json)
    except (AnalyzeError, WireError) as error:
        print(f"{_PROGRAM}: {options.file}: {error}", file=sys.stderr)
        return 1
    except BrokenPipeError:  # the reading end of the pipe was closed
        discard_output()
        return 1
    return 0


def analyze_text(text: bytes, policy: AnalysisPolicy) -> tuple[ReplicationAnalysis, ...]:
    """Analyse the instances in a JSON document. Raises AnalyzeError or WireError."""
    topology = _build_topology(_parse_instance_array(text))
    return analyze(topology, policy)


def _print(entries: Iterable[ReplicationAnalysis], *, as_json: bool) -> None:
    if as_json:
        sys.stdout.write(dumps([analysis_to_wire(entry, time.time()) for entry in entries]) + "\n")
    else:
        for entry in (analysis for analysis in entries if not analysis.skippable_due_to_downtime):
            name = entry.cluster_details.cluster_name
            sys.stdout.write(f"{entry.analyzed_instance_key} (cluster {name}): {entry.text}\n")
    sys.stdout.flush()


def _load_policy(config: str | None) -> AnalysisPolicy:
    if config is None:
        return AnalysisPolicy()
    # Imported here because most calls need no configuration and should start fast.
    from services.config import ConfigurationError, load_values
    from services.policies.analysis import analysis_policy

    try:
        loaded = load_values(Path(config))
    except ConfigurationError as error:
        problems = "; ".join(str(error).splitlines())
        raise AnalyzeError(f"not analysed, because the configuration is invalid: {problems}") from None
    for warning in loaded.warnings:
        print(f"{_PROGRAM}: {warning}", file=sys.stderr)
    return analysis_policy(loaded.settings)


def _read(file: str) -> bytes:
    try:
        if file == "-":
            text = sys.stdin.buffer.read(MAX_FILE_BYTES + 1)
        else:
            with Path(file).open("rb") as stream:
                text = stream.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise AnalyzeError(f"cannot be read: {error.strerror or error}") from None
    if len(text) > MAX_FILE_BYTES:
        raise AnalyzeError(f"is larger than the limit of {MAX_FILE_BYTES} bytes")
    return text


def _parse_instance_array(text: bytes) -> list[Any]:
    """Parse the JSON document and return its array of instances, without validating the elements."""
    try:
        value = json.loads(text)
    except UnicodeDecodeError as error:
        raise AnalyzeError(f"is not UTF-8 text (byte {error.start})") from None
    except json.JSONDecodeError as error:
        raise AnalyzeError(f"is not JSON: {error.msg} (line {error.lineno}, column {error.colno})") from None
    except (ValueError, RecursionError) as error:
        raise AnalyzeError(f"cannot be parsed as JSON: {error}") from None
    if isinstance(value, dict):
        if value.get("Code") == "ERROR":
            raise AnalyzeError(f"contains an API error response instead of instances: {value.get('Message')}")
        value = value.get("Details")
    if not isinstance(value, list):
        raise AnalyzeError("expected a JSON array of instances, or an object with such an array in Details")
    return value


def _build_topology(elements: list[Any]) -> Topology:
    read: dict[InstanceKey, Instance] = {}
    indexes: dict[InstanceKey, int] = {}
    given: dict[InstanceKey, Mapping[str, Any]] = {}
    for index, element in enumerate(elements):
        instance = instance_from_wire(element, index)
        key = instance.key
        if key in indexes:
            raise AnalyzeError(f"instance {index} ({key}) is a duplicate of instance {indexes[key]}")
        read[key], indexes[key] = instance, index
        given[key] = {attribute: getattr(instance, attribute) for attribute in _attributes_present(element)}
    derived = derive(read.values(), (), TreePolicy(), now=0.0)
    instances = {key: replace(instance, **given[key]) for key, instance in derived.instances.items()}
    return Topology(instances, tuple(_group_into_clusters(instances)), derived.now, is_live=False)


def _attributes_present(element: Mapping[str, Any]) -> Iterator[str]:
    for name, attribute in _DERIVED_FIELDS.items():
        value = element.get(name)
        if value is not None and (value != "" or name != "ClusterName"):
            yield attribute


def _group_into_clusters(instances: Mapping[InstanceKey, Instance]) -> Iterator[Cluster]:
    """Group the instances into clusters by ``ClusterName``, as orchestrator does."""
    members: defaultdict[str, list[Instance]] = defaultdict(list)
    counts: defaultdict[InstanceKey, int] = defaultdict(int)
    for instance in instances.values():
        members[instance.cluster_name].append(instance)
        counts[instance.master_key] += 1
    for name, servers in members.items():
        top = min(servers, key=lambda instance: (str(instance.key) != name, instance.replication_depth))
        yield Cluster(
            id="",
            name=name,
            alias=suggested_alias(servers, counts) or name,
            domain="",
            master_key=top.key,
            instance_keys=tuple(instance.key for instance in servers),
        )
