"""``orchestray rehearse CLUSTER``, ``explain [UID]`` and ``replay [UID]``: shortcuts for ``orchestray -c``.

They accept the options of ``orchestray -c``, and ``--json`` to print the raw API response.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from urllib.parse import quote

from api.cli.client.main import run as run_client

_SUBJECTS = {
    "rehearse": ("CLUSTER", "-a", "v2/clusters/{}/rehearsal"),
    "explain": ("[UID]", "--uid", "v2/recoveries/{}"),
    "replay": ("[UID]", "--uid", "v2/recoveries/{}"),
}
"""Maps each command to its argument's name, the equivalent client option, and the API path."""


def run(words: Sequence[str]) -> int:
    """Run the subcommand named by the first argument. Return the exit status, 2 for a usage error."""
    name, *rest = words
    subject_name, option, path = _SUBJECTS[name]
    options = [word for word in rest if word != "--json"]
    if subject_name != "CLUSTER" and (not options or options[0].startswith("-")) and not _asks_help(options):
        options = ["last", *options]
    if not options or options[0].startswith("-"):
        print(f"usage: orchestray {name} {subject_name} [--json] [-U URL] …", file=sys.stderr)
        return 0 if _asks_help(options) else 2
    subject, *options = options
    if "--json" in rest:
        return run_client([*options, "-c", "api", "-P", path.format(quote(subject, safe=":"))])
    return run_client([*options, "-c", name, option, subject])


def _asks_help(options: list[str]) -> bool:
    return options[:1] in (["-h"], ["--help"])
