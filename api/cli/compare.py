"""``orchestray compare --with URL``: lists the differences between this node and a running orchestrator.

It sends only read requests. The exit status is 0 if they agree, 1 if they differ, and 2 for a usage error.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api, mask_credentials, parse_endpoint
from api.cli.client.options import ClientError, Options
from services.model.escaping import one_line

Instance = Mapping[str, Any]

_LOST = "lost-in-recovery"  # only the tool that ran the failover sets this downtime
_COMPARED_PROPERTIES: Mapping[str, Callable[[Instance], object]] = {
    "source": lambda instance: _address(instance["MasterKey"]),
    "cluster": lambda instance: instance["SuggestedClusterAlias"] or instance["ClusterName"],
    "cluster alias": lambda instance: instance.get("ClusterAlias", ""),
    "reachable": lambda instance: instance["IsLastCheckValid"],
    "read-only": lambda instance: instance["ReadOnly"],
    "IO thread running": lambda instance: instance["ReplicationIOThreadRuning"],
    "SQL thread running": lambda instance: instance["ReplicationSQLThreadRuning"],
    "downtimed": lambda instance: instance["IsDowntimed"] and instance.get("DowntimeReason") != _LOST,
    "promotion rule": lambda instance: instance["PromotionRule"] or "neutral",
    "data center": lambda instance: instance["DataCenter"],
}
"""The server properties to compare. Positions and lag are omitted: they are sampled at different times."""


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray compare", description="Compare this node's view with a running orchestrator's."
    )
    parser.add_argument("--with", dest="other", metavar="URL", required=True, help="orchestrator's API URL")
    parser.add_argument("--with-auth", metavar="USER:PASSWORD", default="", help="login for orchestrator")
    parser.add_argument("-U", "--api", metavar="URL", default="", help="this node's URL (ORCHESTRATOR_API)")
    parser.add_argument("-b", "--auth", metavar="USER:PASSWORD", default="", help="login for this node")
    try:
        args = parser.parse_args(words)
    except SystemExit as stop:  # argparse has printed the reason
        return int(stop.code or 0)
    own = (args.api or os.environ.get("ORCHESTRATOR_API", "")).split()[:1]
    try:
        here = find_api(Options(api="".join(own), auth=args.auth))
        there = parse_endpoint(args.other, auth=args.with_auth)
        lines = list(differences(_fetch_state(here), _fetch_state(there)))
    except ClientError as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 2
    for line in lines:
        print(one_line(line))
    print(
        f"{len(lines) or 'no'} difference{'' if len(lines) == 1 else 's'} from {mask_credentials(there.url)}"
    )
    return 1 if lines else 0


def _fetch_state(api: Api) -> tuple[list[Instance], list[Mapping[str, Any]]]:
    instances, analysis = api.get("all-instances"), api.get("replication-analysis")
    if not isinstance(instances, list) or not isinstance(analysis, dict):
        raise ClientError(f"{mask_credentials(api.url)} is not an orchestrator API")
    aliases = {info["ClusterName"]: info["ClusterAlias"] for info in api.get("clusters-info") or ()}
    named: list[Instance] = [
        {**server, "ClusterAlias": aliases.get(server["ClusterName"], "")} for server in instances
    ]
    return named, analysis.get("Details") or []


def differences(
    here: tuple[Iterable[Instance], Iterable[Mapping[str, Any]]],
    there: tuple[Iterable[Instance], Iterable[Mapping[str, Any]]],
) -> Iterator[str]:
    """Yield one line per difference: first the server properties, then the findings, sorted by server."""
    ours, theirs = ({_address(server["Key"]): server for server in side[0]} for side in (here, there))
    for name in sorted(ours.keys() | theirs.keys()):
        if name not in ours:
            yield f"{name}: known only to orchestrator"
        elif name not in theirs:
            yield f"{name}: known only to orchestray"
        else:
            for label, value_of in _COMPARED_PROPERTIES.items():
                own, other = value_of(ours[name]), value_of(theirs[name])
                if own != other:
                    yield f"{name}: {label} is {_format(own)} in orchestray, {_format(other)} in orchestrator"
    reported, reported_there = _findings(here[1]), _findings(there[1])
    for name, code in sorted(reported ^ reported_there):
        yield f"{name}: only {'orchestray' if (name, code) in reported else 'orchestrator'} reports {code}"


def _findings(analysis: Iterable[Mapping[str, Any]]) -> set[tuple[str, str]]:
    return {(_address(row["AnalyzedInstanceKey"]), str(row["Analysis"])) for row in analysis} - {("", "")}


def _address(key: Mapping[str, Any]) -> str:
    return f"{key['Hostname']}:{key['Port']}" if key["Hostname"] not in ("", "_") else ""


def _format(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value) or "none"
