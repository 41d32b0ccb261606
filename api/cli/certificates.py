"""``orchestray certificates``: creates a private CA, and one certificate for all nodes."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from api.cli.setup.authority import CA, CA_KEY, CERTIFICATE, KEY, Authority
from api.cli.setup.files import locked_folder
from services.model.addresses import is_address
from services.planning.setup.model import SetupError

_HOST_NAME = re.compile(r"(\*\.)?[\w-]+(\.[\w-]+)*", re.ASCII)


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray certificates",
        description=f"Write {CERTIFICATE} and {KEY} for the API, raft and Ray, and replace earlier ones. "
        f"They are signed by {CA} and {CA_KEY}, which are created unless the folder has them.",
        epilog="Example: orchestray certificates /etc/orchestray orc-1.example.com 10.0.0.12",
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument(
        "hosts", nargs="+", type=_host, metavar="HOST", help="every name and address of a node"
    )
    arguments = parser.parse_args(words)
    try:
        with locked_folder(arguments.folder):
            Authority(arguments.folder).renew_node(arguments.hosts)
    except (SetupError, OSError) as error:
        print(f"orchestray certificates: {error}", file=sys.stderr)
        return 1
    print(f"Give each node {CA}, {CERTIFICATE} and {KEY} from {arguments.folder}. Keep {CA_KEY} here.")
    return 0


def is_host(text: str) -> bool:
    return is_address(text) or bool(_HOST_NAME.fullmatch(text))


def _host(text: str) -> str:
    if not is_host(text):
        raise argparse.ArgumentTypeError(f"{text!r} is no host name or address; write it without a port")
    return text
