"""Printers, which convert an API response to output lines in the format of orchestrator-client.

A missing instance key is printed as ``:null``.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

Printer = Callable[[Any], Iterator[str]]
"""A function that takes the whole response, including any envelope, and yields the lines to print."""


def key_text(key: Any) -> str:
    key = key if isinstance(key, dict) else {}
    port = key.get("Port")
    return f"{key.get('Hostname') or ''}:{'null' if port is None else port}"


def _member(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _details(response: Any) -> Any:
    return _member(response, "Details")


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _raw_text(value: Any) -> str:
    """Format a value like ``jq -r``: a string without quotes, and anything else as JSON."""
    return value if isinstance(value, str) else json_line(value)


def json_line(value: Any) -> str:
    """Format JSON like orchestrator-client: jq's output, with each line break replaced by a space."""
    lines = json.dumps(value, indent=2, ensure_ascii=False).splitlines()
    return " ".join(line.strip() for line in lines)


def no_output(_response: Any) -> Iterator[str]:
    return iter(())


def text(response: Any) -> Iterator[str]:
    yield _raw_text(response)


def message(response: Any) -> Iterator[str]:
    yield str(response["Message"])


def details_text(response: Any) -> Iterator[str]:
    yield from _raw_text(_details(response)).split("\n")


def details_key(response: Any) -> Iterator[str]:
    yield key_text(_details(response))


def details_instance(response: Any) -> Iterator[str]:
    yield key_text(_member(_details(response), "Key"))


def keys(response: Any) -> Iterator[str]:
    return (key_text(instance["Key"]) for instance in _as_list(response))


def field(*names: str) -> Printer:
    """Return a printer for the named fields, comma-separated, of the response or of each of its elements."""

    def show(response: Any) -> Iterator[str]:
        for value in response if isinstance(response, list) else [response]:
            line = ",".join(_raw_text(value.get(name)) for name in names)
            yield from line.split("\n") if "GtidErrant" in names else (line,)

    return show


def field_key(name: str) -> Printer:
    def show(response: Any) -> Iterator[str]:
        yield key_text(response.get(name))

    return show


def key_if_threads_in_state(state: int) -> Printer:
    def show(instance: Any) -> Iterator[str]:
        threads = (instance["ReplicationSQLThreadState"], instance["ReplicationIOThreadState"])
        if threads == (state, state):
            yield key_text(instance["Key"])

    return show


def broken_replicas(response: Any) -> Iterator[str]:
    for instance in _as_list(response):
        runs = instance["ReplicationSQLThreadRuning"] and instance["ReplicationIOThreadRuning"]
        if not runs and (instance["LastSQLError"] or instance["LastIOError"]):
            yield key_text(instance["Key"])


def problems(response: Any) -> Iterator[str]:
    for instance in _as_list(response):
        names = ", ".join(instance["Problems"] or ()).replace("_", " ")
        error = instance["LastSQLError"] or instance["LastIOError"]
        yield ": ".join(filter(None, (key_text(instance["Key"]), names, error)))


def dominant_data_center(response: Any) -> Iterator[str]:
    counts = Counter(str(instance["DataCenter"]) for instance in _as_list(response))
    if counts:
        yield max(counts, key=lambda name: (counts[name], name))


def analysis(response: Any) -> Iterator[str]:
    """Yield one line per analysis entry, except those skipped because of a downtime."""
    for entry in _as_list(_details(response)):
        if entry.get("SkippableDueToDowntime"):
            continue
        text = entry["Analysis"]
        if text == "NoProblem" and entry.get("StructureAnalysis"):
            text = entry["StructureAnalysis"][0]
        cluster = entry["ClusterDetails"]["ClusterName"]
        yield f"{key_text(entry['AnalyzedInstanceKey'])} (cluster {cluster}): {text}"


def details_hostname(response: Any) -> Iterator[str]:
    yield _raw_text(_member(_details(response), "Hostname"))


def details_keys(response: Any) -> Iterator[str]:
    return (key_text(key) for key in _as_list(_details(response)))


def details_instances(response: Any) -> Iterator[str]:
    return (key_text(instance["Key"]) for instance in _as_list(_details(response)))


def bare_keys(response: Any) -> Iterator[str]:
    return (key_text(key) for key in _as_list(response))


def texts(response: Any) -> Iterator[str]:
    return (_raw_text(value) for value in _as_list(response))


def details_texts(response: Any) -> Iterator[str]:
    return (_raw_text(value) for value in _as_list(_details(response)))


def details_json(response: Any) -> Iterator[str]:
    yield json_line(_details(response))


def details_relation(response: Any) -> Iterator[str]:
    """Yield an instance and its master in the form ``replica:3306<master:3306``."""
    instance = _details(response)
    yield f"{key_text(_member(instance, 'Key'))}<{key_text(_member(instance, 'MasterKey'))}"


def details_successor(response: Any) -> Iterator[str]:
    yield key_text(_member(_details(response), "SuccessorKey"))


def details_pairs(response: Any) -> Iterator[str]:
    return (f"{_raw_text(pair['Key'])}:{_raw_text(pair['Value'])}" for pair in _as_list(_details(response)))


def proxysql_servers(response: Any) -> Iterator[str]:
    for row in _as_list(_details(response)):
        yield f"{row['Proxy']}\t{row['HostgroupID']}\t{key_text(row)}\t{row['Status']}\t{row['Weight']}"


def running_replicas(response: Any) -> Iterator[str]:
    for instance in _as_list(response):
        if instance["ReplicationSQLThreadRuning"] and instance["ReplicationIOThreadRuning"]:
            yield key_text(instance["Key"])


def key_if_allowed(response: Any) -> Iterator[str]:
    """Yield the instance key in ``Details`` if the response's message is ``true``."""
    if "true" in str(response.get("Message", "")):
        yield key_text(_details(response))


def plan(response: Any) -> Iterator[str]:
    """Yield the plan of a dry run, one line per step. Steps with the same number run in parallel."""
    details = _details(response)
    yield f"{details['Name']} of {key_text(details['InstanceKey'])} would do this:"
    for step in details["Steps"]:
        undo = f" (if a later step fails: {step['Undo']})" if step["Undo"] else ""
        yield f"{step['Stage']:>3}. {key_text(step['InstanceKey'])}: {step['Description']}{undo}"
    if not details["Steps"]:
        yield "  nothing"
    for check in details["Checks"]:
        yield f"  Checked: {check}"
    for note in details["Notes"]:
        yield f"  Note: {note}"


def operations(response: Any) -> Iterator[str]:
    return (_operation_line(entry) for entry in _as_list(response))


def _operation_line(entry: Any) -> str:
    done = sum(step["State"] == "done" for step in entry["Steps"])
    by = f" by {entry['RequestedBy']}" if entry["RequestedBy"] else ""
    return (
        f"{entry['StartTimestamp']} {entry['State']} {entry['Name']} "
        f"of {key_text(entry['InstanceKey'])}{by}, "
        f"{done} of {len(entry['Steps'])} steps, uid {entry['UID']}"
    )


def operation(response: Any) -> Iterator[str]:
    yield _operation_line(response)
    for step in response["Steps"]:
        yield f"{step['Stage']:>3}. {step['State']:<7} {key_text(step['InstanceKey'])}: {step['Message']}"
    yield from (f"  {error}" for error in response["Errors"])
