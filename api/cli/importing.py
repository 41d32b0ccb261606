"""``orchestray import --from FILE``: reads orchestrator's backend and sends the rows to a running node."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api
from api.cli.client.options import ClientError, parse
from api.cli.client.profile import environment_with_profile
from services.config import ConfigurationError, Settings, load
from services.host.times import utc_now
from services.store.backend import Backend, SQLiteBackend, backend_of
from services.store.errors import StoreError
from services.store.orchestrator_import import import_report
from services.store.orchestrator_rows import Tables, convert_tables
from services.store.orchestrator_tables import OrchestratorData, read_backend

_BATCH_CHARACTERS = 30_000
"""The size of a batch, small enough to fit into one raft command once the rows are converted."""
_SQLITE_HEADER = b"SQLite format 3\0"


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray import",
        description="Import orchestrator's downtimes, tags and other registrations. Existing ones are kept.",
    )
    parser.add_argument(
        "--from",
        dest="source",
        type=Path,
        metavar="FILE",
        required=True,
        help="orchestrator's configuration, or its SQLite file",
    )
    parser.add_argument("--dry-run", action="store_true", help="only show what would be imported")
    parser.add_argument("-U", "--api", metavar="URL", default="", help="URL of a node (ORCHESTRATOR_API)")
    parser.add_argument("-b", "--auth", metavar="USER:PASSWORD", default="", help="login for the node")
    args = parser.parse_args(words)
    try:
        contents = asyncio.run(read_backend(_backend_from_file(args.source)))
        if args.dry_run:
            lines = _dry_run_report(contents)
        else:
            options = parse(["-U", args.api], environment_with_profile(os.environ))
            api = find_api(replace(options, auth=args.auth or options.auth))
            lines = _send_to_node(contents, api)
    except (ClientError, ConfigurationError, StoreError) as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    print(*lines, sep="\n")
    return 0


def _backend_from_file(file: Path) -> Backend:
    try:
        with file.open("rb") as opened:
            if opened.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER:
                return SQLiteBackend(file.absolute())
    except OSError as error:
        raise ClientError(f"{file} cannot be read: {error.strerror} (--from)") from None
    settings = load([file]).settings
    if not settings.uses_sqlite and not settings.MySQLOrchestratorHost:
        raise ClientError(f"{file} defines no backend database: pass the file that orchestrator runs with")
    return backend_of(settings)


def _dry_run_report(contents: OrchestratorData) -> tuple[str, ...]:
    rows, unreadable = convert_tables(contents.tables, Settings(), utc_now())
    counts = {name: len(table_rows) for name, table_rows in rows.items()}
    return "dry run; an import into an empty node would report:", *import_report(
        counts, unreadable.items(), contents.left
    )


def _send_to_node(contents: OrchestratorData, api: Api) -> tuple[str, ...]:
    added, unreadable = Counter[str](), Counter[str]()
    for batch in _batches(contents.tables):
        try:
            details = api.post("import", batch)
        except ClientError as error:
            raise ClientError(
                f"{error}; {added.total()} rows were added, and it is safe to repeat the import"
            ) from None
        added.update(details["Added"])
        unreadable.update(details["Unreadable"])
    return import_report(added, unreadable.items(), contents.left)


def _batches(tables: Tables) -> Iterator[Tables]:
    batch: Tables = {}
    size = 0
    for name, rows in tables.items():
        for row in rows:
            if size > _BATCH_CHARACTERS:
                yield batch
                batch, size = {}, 0
            batch.setdefault(name, []).append(row)
            size += len(json.dumps(row))
    yield batch
