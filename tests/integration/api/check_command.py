"""Run ``orchestray check`` with given settings, and follow steps of its plan."""

from __future__ import annotations

import json

from tests.support.nodes.node import orchestray, settings_of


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


def minimal_settings(topology, **more) -> dict:
    """Return settings that set none of the keys which a plan recommends, except for ``more``."""
    settings = settings_of(topology.accounts.orchestray, topology.master)
    del settings["RecoveryPeriodBlockSeconds"]
    return settings | more


def add_options(server, lines) -> None:
    server.options |= dict(line.split(" = ") for line in lines[1:])
    server.write_configuration()


def remove_options(server, names) -> None:
    server.options = {
        name: value for name, value in server.options.items() if name.replace("-", "_") not in names
    }
    server.write_configuration()


def with_password(topology, lines) -> list[str]:
    return [line.replace('"PASSWORD"', json.dumps(topology.accounts.replication.password)) for line in lines]
