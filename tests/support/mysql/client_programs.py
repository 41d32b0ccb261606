"""Find the client programs, mysql and mysqlbinlog, that belong to an unpacked server."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.sandbox.binaries import Mysqld


def client_programs(server: Mysqld, folder: Path) -> dict[str, str]:
    """Return the variables ``MYSQL`` and ``MYSQLBINLOG`` for ``deploy/hooks``, or skip the test."""
    names = ("mariadb", "mariadb-binlog") if server.flavour.name == "mariadb" else ("mysql", "mysqlbinlog")
    beside = server.path.resolve().parent  # an unpacked server has a wrapper script for the client there
    found = {}
    for variable, name in zip(("MYSQL", "MYSQLBINLOG"), names, strict=True):
        program, wrapper = _installed(beside, name), beside / names[0]
        if program is None:
            if not wrapper.exists() or f"/usr/bin/{names[0]}" not in wrapper.read_text(errors="replace"):
                pytest.skip(f"there is no {name} for {server.path}")
            program = folder / name
            text = wrapper.read_text().replace('"$(readlink -f "$0")"', f'"{wrapper}"')
            program.write_text(text.replace(f"/usr/bin/{names[0]}", f"/usr/bin/{name}"))
            program.chmod(0o755)
        found[variable] = str(program)
    return found


def _installed(beside: Path, name: str) -> Path | None:
    places = (beside / name, beside.parent / "bin" / name)
    return next((place for place in places if place.exists()), None)
