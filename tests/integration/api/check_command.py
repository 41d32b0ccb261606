"""Run ``orchestray check`` with given settings."""

from __future__ import annotations

import json

from tests.support.nodes.node import orchestray


def check(tmp_path, settings: dict, *arguments: str) -> tuple[int, str]:
    file = tmp_path / "orchestray.json"
    file.write_text(
        json.dumps({"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "s.db"), **settings})
    )
    file.chmod(0o600)
    done = orchestray("check", "--config", str(file), *arguments)
    assert done.stderr == ""
    assert [path.name for path in tmp_path.iterdir()] == [file.name]
    return done.returncode, done.stdout
