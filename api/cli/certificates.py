"""``orchestray certificates``: creates a private CA, and one certificate for all nodes."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from api.cli.setup.files import locked_folder, write_file
from services.host.certificate_authority import KeyPair, issue, new_authority
from services.model.addresses import is_address
from services.planning.setup.model import SetupError

CA, CERTIFICATE, KEY = "ca.pem", "node.pem", "node.key"
_CA_KEY = "ca.key"
_LOOPBACK = ("localhost", "127.0.0.1", "::1")
_HOST_NAME = re.compile(r"(\*\.)?[\w-]+(\.[\w-]+)*", re.ASCII)


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray certificates",
        description=f"Write {CERTIFICATE} and {KEY} for the API, raft and Ray, and replace earlier ones. "
        f"They are signed by {CA} and {_CA_KEY}, which are created unless the folder has them.",
        epilog="Example: orchestray certificates /etc/orchestray orc-1.example.com 10.0.0.12",
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument(
        "hosts", nargs="+", type=_host, metavar="HOST", help="every name and address of a node"
    )
    arguments = parser.parse_args(words)
    try:
        with locked_folder(arguments.folder):
            write_certificates(arguments.folder, arguments.hosts)
    except (SetupError, OSError) as error:
        print(f"orchestray certificates: {error}", file=sys.stderr)
        return 1
    print(f"Give each node {CA}, {CERTIFICATE} and {KEY} from {arguments.folder}. Keep {_CA_KEY} here.")
    return 0


def write_certificates(folder: Path, hosts: Iterable[str]) -> None:
    """Raises SetupError or OSError."""
    if not (folder / CA).exists():
        authority = new_authority()
        write_file(folder / _CA_KEY, authority.key, mode=0o600)
        write_file(folder / CA, authority.certificate, mode=0o644)
    try:
        authority = KeyPair((folder / CA).read_bytes(), (folder / _CA_KEY).read_bytes())
        node = issue(authority, dict.fromkeys((*hosts, *_LOOPBACK)))
    except (FileNotFoundError, ValueError, TypeError) as error:
        raise SetupError(
            f"{folder / CA} cannot sign ({error}): put its unencrypted key beside it as {_CA_KEY}, or move "
            "it away to get a new CA"
        ) from None
    write_file(folder / KEY, node.key)
    write_file(folder / CERTIFICATE, node.certificate, mode=0o644)


def is_host(text: str) -> bool:
    return is_address(text) or bool(_HOST_NAME.fullmatch(text))


def _host(text: str) -> str:
    if not is_host(text):
        raise argparse.ArgumentTypeError(f"{text!r} is no host name or address; write it without a port")
    return text
