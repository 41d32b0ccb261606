"""The command line of ``orchestray setup``."""

from __future__ import annotations

import argparse
import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from api.cli.client.endpoint import PACKAGED_CONFIG
from services.model.addresses import is_address, is_plain_host

NO_ADMINISTRATORS = "none"


@dataclass(slots=True)
class Options:
    """The person's choices. An answer at the terminal fills in its flag."""

    hosts: list[str]
    alias: str
    config: Path
    admin_file: Path | None
    account: str
    not_a_server: list[str]
    proxy: list[str]
    no_haproxy: bool
    tls: bool
    drop_password_table: bool
    drop_open_account: bool
    manual_semi_sync: bool
    dry_run: bool
    yes: bool
    on_last_replica_lost: str
    replication_password_file: Path | None
    administrators: list[str] | None
    """The accounts that may go on writing despite read_only, or None while that is unanswered."""
    no_replica_writes: bool
    gtid_workload_tested: bool
    options_installed: bool
    nodes: list[str]
    proxies: list[str]
    port: int
    via: str
    add_server: list[str]
    rotate_passwords: bool
    new_ca: bool
    no_server_certificates: bool
    restart_master: bool | None
    """It is None while that is unanswered."""
    json: bool
    typed_password: str = field(default="", repr=False)
    """The replication password, once it has been asked for."""


def parse(words: Sequence[str]) -> Options:
    parser = argparse.ArgumentParser(
        prog="orchestray setup",
        description="Prepare a cluster for lossless failovers, and configure its nodes and proxies. The "
        "master is never restarted unasked. Run it again to continue, or to change something.",
        epilog="Example: orchestray setup db1.example.com --alias shop --nodes orc1,orc2,orc3 --proxies "
        "app1,app2 --via 'ssh root@{host}'. It exits with 3 while steps are left for you, "
        "and with 1 if it refuses or fails.",
    )
    add = parser.add_argument
    add("hosts", nargs="+", metavar="HOST[:PORT]", help="a server; name the others too to confirm them")
    add("--alias", type=_name, default="", help="the cluster's lasting name (default: main)")
    add("--config", type=Path, default=PACKAGED_CONFIG, metavar="FILE", help="default: %(default)s")
    add("--admin-file", type=Path, metavar="FILE", help="option file with an administrator's login")
    add("--account", type=_name, default="orchestray", metavar="USER", help="the node's user on the servers")
    add("--not-a-server", action="append", default=[], metavar="HOST", help="a reader that is no replica")
    add("--nodes", type=_hosts, default=[], metavar="HOST,…", help="all hosts of the nodes, with this one")
    add("--proxies", type=_hosts, default=[], metavar="HOST,…", help="all hosts that are to run HAProxy")
    add(
        "--port",
        type=_port,
        default=0,
        help="the proxies' port for this cluster (default: 3306, 3316 and so on)",
    )
    add("--via", type=_via, default="", metavar="COMMAND", help="runs its arguments as root on {host}")
    routing = parser.add_mutually_exclusive_group().add_argument
    routing(
        "--proxy",
        action="append",
        default=[],
        type=_network,
        metavar="NETWORK",
        help="address or network of an HAProxy that you configure; a new API gets TLS and a password",
    )
    routing("--no-haproxy", action="store_true", help="prepare nothing for HAProxy")
    add("--manual-semi-sync", action="store_true", help="as for `orchestray check`")
    add("--options-installed", action="store_true", help="the hosts have run the scripts of the last run")
    add("--dry-run", action="store_true", help="print the plan, and change nothing")
    add("--yes", action="store_true", help="accept the plan; this answers no question")
    add("--json", action="store_true", help="print what was changed and what is left, as JSON")
    add("--no-server-certificates", action="store_true", help="give the servers no certificates")
    close = parser.add_argument_group("for an existing installation").add_argument
    close(
        "--add-server",
        action="append",
        default=[],
        metavar="HOST[:PORT]",
        help="make an empty server a replica",
    )
    close("--rotate-passwords", action="store_true", help="replace those of the node and of replication")
    close("--new-ca", action="store_true", help="replace the CA and all certificates")
    close("--tls", action="store_true", help="switch the API to TLS; every proxy needs a new configuration")
    close("--drop-password-table", action="store_true", help="drop meta.replication")
    close("--drop-open-account", action="store_true", help="drop haproxy@%%")
    answer = parser.add_argument_group("answers to its questions").add_argument
    answer(
        "--on-last-replica-lost",
        choices=("continue", "block"),
        default="",
        help="whether a pair's master goes on committing without its replica",
    )
    answer(
        "--replication-password-file", type=Path, metavar="FILE", help="has that password as its only line"
    )
    answer(
        "--administrators",
        type=_accounts,
        action="extend",
        metavar=f"USER[@HOST],…|{NO_ADMINISTRATORS}",
        help="on MariaDB, the accounts that keep the privilege to write despite read_only",
    )
    answer(
        "--restart-master", action="store_const", const=True, help="if it needs that, in a rolling restart"
    )
    answer("--no-replica-writes", action="store_true", help="no application writes to a replica")
    answer("--gtid-workload-tested", action="store_true", help="no statement of the workload violates GTIDs")
    options = Options(**vars(parser.parse_intermixed_args(words)))
    if options.no_haproxy and (options.proxies or options.port):
        parser.error("--no-haproxy excludes --proxies and --port")
    return options


def _hosts(text: str) -> list[str]:
    hosts = list(dict.fromkeys(name.strip() for name in text.split(",")))
    if not all(is_plain_host(host) and (":" not in host or is_address(host)) for host in hosts):
        raise argparse.ArgumentTypeError("write host names without ports, such as orc1,orc2,orc3")
    return hosts


def _port(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) <= 65531:
        raise argparse.ArgumentTypeError("write a port, such as 3316")
    return int(text)


def _via(text: str) -> str:
    if text and "{host}" not in text:
        raise argparse.ArgumentTypeError("it needs {host}, as in 'ssh root@{host}'")
    return text


def _name(text: str) -> str:
    if text and not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,31}", text):
        raise argparse.ArgumentTypeError("use at most 32 letters, digits, dots, dashes and underscores")
    return text


def _accounts(text: str) -> list[str]:
    names = [name.strip() for name in text.split(",")]
    if not all(names):
        raise argparse.ArgumentTypeError(f"write accounts such as dba,ops@10.0.0.%, or {NO_ADMINISTRATORS}")
    return [] if names == [NO_ADMINISTRATORS] else names


def _network(text: str) -> str:
    try:
        return str(ipaddress.ip_network(text, strict=False))
    except ValueError:
        raise argparse.ArgumentTypeError("write an address or a network, such as 10.0.1.0/24") from None
