"""``orchestray show [CLUSTER]``: prints what is wrong, and exits like a Nagios check."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api, NoSuchRouteError
from api.cli.client.options import ClientError, Options, parse
from api.cli.client.profile import environment_with_profile
from api.cli.closed_pipe import discard_output
from api.cli.verdict_printer import UNKNOWN, VerdictPrinter, status_of
from services.model.escaping import one_line

_HELP = """\
usage: orchestray show [CLUSTER] [--json] [-U URL] [-b USER:PASSWORD] [-e NAME:VALUE] [--config FILE]

Without a cluster, prints one line for each, worst first. With the alias or name of a cluster, or the
host:port of one of its servers, prints its tree, each finding with its reason and remedy, the running
operations, and what would happen if the master died.

Exits with 0 if all is fine, 1 for a warning, 2 for a critical finding, and 3 if that is unknown.
Colour is used on a terminal, unless NO_COLOR is set."""
_MAX_WIDTH = 120
_OPTIONS = ("api", "auth", "headers_auth", "config", "alias", "wants_help")


def run(words: Sequence[str]) -> int:
    try:
        hint, options = _parse([word for word in words if word != "--json"])
        if options.wants_help:
            print(_HELP)
            return 0
        reply = _read(find_api(options, changes=False), hint)
        status = status_of(reply)
        is_terminal = sys.stdout.isatty()
        printer = VerdictPrinter(
            has_colour=is_terminal and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb",
            width=min(shutil.get_terminal_size().columns, _MAX_WIDTH) if is_terminal else 0,
        )
        print(
            json.dumps(reply, indent=2) if "--json" in words else "\n".join(printer.lines(reply)), flush=True
        )
    except BrokenPipeError:  # the reader has seen enough
        discard_output()
    except NoSuchRouteError, KeyError, TypeError:
        return _fail("the node does not report findings: check -U and ORCHESTRATOR_API, or upgrade the node")
    except (ClientError, OSError, ValueError) as error:
        return _fail(str(error))
    except KeyboardInterrupt:
        return _fail("interrupted")
    return status


def _fail(text: str) -> int:
    print(f"UNKNOWN: {one_line(text)}")  # Nagios shows only the standard output
    return UNKNOWN


def _parse(words: list[str]) -> tuple[str, Options]:
    """Return the cluster, which may come before or after the options, and the options."""
    environment = environment_with_profile(os.environ)
    first = parse(words, environment)
    hints, rest = list(first.leftover[:1]), first.leftover[1:]
    options = parse([*words[: len(words) - len(first.leftover)], *rest], environment)
    hints += filter(None, (options.alias, *options.leftover))
    plain = parse([], environment)
    allowed = {name: getattr(plain, name) for name in _OPTIONS}
    if len(hints) > 1 or replace(options, **allowed) != plain:
        raise ClientError(_HELP.partition("\n")[0])
    return next(iter(hints), ""), options


def _read(api: Api, hint: str) -> Any:
    """Return the overview, or the node's standing with the state of one cluster and of its servers."""
    overview = _get(api, "v2/overview")
    if not hint:
        return overview
    # An alias such as eu/shop cannot be a path segment.
    name = next((row["ClusterName"] for row in overview["Clusters"] if row["ClusterAlias"] == hint), hint)
    return {"Standing": overview["Standing"], **_get(api, f"v2/clusters/{quote(name, safe=':')}/tree")}


def _get(api: Api, path: str) -> Any:
    reply = api.get(path, may_be_missing=True)
    if isinstance(reply, dict) and reply.get("Code") == "ERROR":
        raise ClientError(str(reply.get("Message")))
    return reply
