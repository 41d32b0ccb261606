"""``orchestray compare --with URL``: where this node and a running orchestrator see something else.

Both only answer reads. The exit status is 0 if they agree, 1 if not, 2 for a wrong command line.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from api.cli.client.http import Api, api_of, masked
from api.cli.client.options import ClientError

__all__ = ["differences", "run"]

Instance = Mapping[str, Any]

_FACTS: Mapping[str, Callable[[Instance], object]] = {
    "source": lambda one: _name(one["MasterKey"]),
    "cluster": lambda one: one["SuggestedClusterAlias"] or one["ClusterName"],
    "cluster alias": lambda one: one.get("ClusterAlias", ""),
    "reachable": lambda one: one["IsLastCheckValid"],
    "read-only": lambda one: one["ReadOnly"],
    "receiver running": lambda one: one["ReplicationIOThreadRuning"],
    "applier running": lambda one: one["ReplicationSQLThreadRuning"],
    "downtimed": lambda one: one["IsDowntimed"],
    "promotion rule": lambda one: one["PromotionRule"] or "neutral",
    "data center": lambda one: one["DataCenter"],
}
"""What must be the same of a server. Positions and lags are of different moments."""


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray compare", description="Where this node and a running orchestrator differ."
    )
    parser.add_argument("--with", dest="other", metavar="URL", required=True, help="API of orchestrator")
    parser.add_argument("--with-auth", metavar="USER:PASSWORD", default="", help="login there")
    parser.add_argument("-U", "--api", metavar="URL", default="", help="this node (ORCHESTRATOR_API)")
    parser.add_argument("-b", "--auth", metavar="USER:PASSWORD", default="", help="login here")
    try:
        given = parser.parse_args(words)
    except SystemExit as stop:  # argparse has printed why
        return int(stop.code or 0)
    own = given.api or os.environ.get("ORCHESTRATOR_API") or "http://localhost:3000"
    try:
        here, there = api_of(own.split()[0], auth=given.auth), api_of(given.other, auth=given.with_auth)
        found = list(differences(_seen_by(here), _seen_by(there)))
    except ClientError as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 2
    for line in found:
        print(line)
    print(f"{len(found) or 'no'} difference{'' if len(found) == 1 else 's'} from {masked(there.url)}")
    return 1 if found else 0


def _seen_by(api: Api) -> tuple[list[Instance], list[Mapping[str, Any]]]:
    """Servers and findings."""
    instances, analysis = api.get("all-instances"), api.get("replication-analysis")
    if not isinstance(instances, list) or not isinstance(analysis, dict):
        raise ClientError(f"{masked(api.url)} is no API of orchestrator")
    aliases = {one["ClusterName"]: one["ClusterAlias"] for one in api.get("clusters-info") or ()}
    named: list[Instance] = [
        {**one, "ClusterAlias": aliases.get(one["ClusterName"], "")} for one in instances
    ]
    return named, analysis.get("Details") or []


def differences(
    here: tuple[Iterable[Instance], Iterable[Mapping[str, Any]]],
    there: tuple[Iterable[Instance], Iterable[Mapping[str, Any]]],
) -> Iterator[str]:
    """A line for each, in the order of the servers."""
    ours, theirs = ({_name(one["Key"]): one for one in side[0]} for side in (here, there))
    for name in sorted(ours.keys() | theirs.keys()):
        if name not in ours:
            yield f"{name}: known there alone"
        elif name not in theirs:
            yield f"{name}: known here alone"
        else:
            for what, fact in _FACTS.items():
                own, other = fact(ours[name]), fact(theirs[name])
                if own != other:
                    yield f"{name}: {what} is {_shown(own)} here, {_shown(other)} there"
    found, found_there = _findings(here[1]), _findings(there[1])
    for name, code in sorted(found ^ found_there):
        yield f"{name}: {code} is found {'here' if (name, code) in found else 'there'} alone"


def _findings(analysis: Iterable[Mapping[str, Any]]) -> set[tuple[str, str]]:
    return {(_name(one["AnalyzedInstanceKey"]), str(one["Analysis"])) for one in analysis} - {("", "")}


def _name(key: Mapping[str, Any]) -> str:
    return f"{key['Hostname']}:{key['Port']}" if key["Hostname"] not in ("", "_") else ""


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value) or "none"
