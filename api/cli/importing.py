"""``orchestray import --from FILE``: reads orchestrator's backend here, and has a running node add it."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from api.cli.client.http import Api, choose_api
from api.cli.client.options import ClientError, parse
from api.cli.client.profile import environment_with_profile
from services.config import ConfigurationError, Settings, load
from services.host.times import utc_now
from services.store.backend import Backend, SQLiteBackend, backend_of
from services.store.errors import StoreError
from services.store.orchestrator_import import report_of
from services.store.orchestrator_rows import Tables, converted
from services.store.orchestrator_tables import Found, read_backend

__all__ = ["run"]

_PART_CHARACTERS = 30_000
"""As our rows, a part still fits into one raft command."""
_SQLITE = b"SQLite format 3\0"


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray import",
        description="Add what people have registered in orchestrator. What is registered here stays.",
    )
    parser.add_argument(
        "--from",
        dest="source",
        type=Path,
        metavar="FILE",
        required=True,
        help="orchestrator's configuration, or its SQLite file",
    )
    parser.add_argument("--dry-run", action="store_true", help="say what is there, and add nothing")
    parser.add_argument("-U", "--api", metavar="URL", default="", help="a node (ORCHESTRATOR_API)")
    parser.add_argument("-b", "--auth", metavar="USER:PASSWORD", default="", help="login there")
    given = parser.parse_args(words)
    try:
        found = asyncio.run(read_backend(_backend_in(given.source)))
        if given.dry_run:
            lines = _foreseen(found)
        else:
            options = parse(["-U", given.api], environment_with_profile(os.environ))
            api = choose_api(options.api, auth=given.auth or options.auth, header=options.headers_auth)
            lines = _sent(found, api)
    except (ClientError, ConfigurationError, StoreError) as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    print(*lines, sep="\n")
    return 0


def _backend_in(file: Path) -> Backend:
    try:
        with file.open("rb") as opened:
            if opened.read(len(_SQLITE)) == _SQLITE:
                return SQLiteBackend(file.absolute())
    except OSError as error:
        raise ClientError(f"{file} cannot be read: {error.strerror} (--from)") from None
    settings = load([file]).settings
    if not settings.uses_sqlite and not settings.MySQLOrchestratorHost:
        raise ClientError(f"{file} names no backend: give the configuration that orchestrator runs with")
    return backend_of(settings)


def _foreseen(found: Found) -> tuple[str, ...]:
    rows, unreadable = converted(found.tables, Settings(), utc_now())
    counts = {name: len(some) for name, some in rows.items()}
    return "dry run; a node that has none of it would say:", *report_of(
        counts, unreadable.items(), found.left
    )


def _sent(found: Found, api: Api) -> tuple[str, ...]:
    added, unreadable = Counter[str](), Counter[str]()
    for part in _parts(found.tables):
        try:
            details = api.post("import", part)
        except ClientError as error:
            raise ClientError(
                f"{error}; {added.total()} rows were added, and the import may be repeated"
            ) from None
        added.update(details["Added"])
        unreadable.update(details["Unreadable"])
    return report_of(added, unreadable.items(), found.left)


def _parts(tables: Tables) -> Iterator[Tables]:
    part: Tables = {}
    size = 0
    for name, rows in tables.items():
        for row in rows:
            if size > _PART_CHARACTERS:
                yield part
                part, size = {}, 0
            part.setdefault(name, []).append(row)
            size += len(json.dumps(row))
    yield part
