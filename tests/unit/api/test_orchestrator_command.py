"""Tests command lines that were written for the ``orchestrator`` program."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from api.cli import orchestrator, serve
from api.cli.client import main as client
from api.cli.client.endpoint import find_api
from api.cli.client.http import parse_endpoint
from api.cli.client.options import Options
from services.model.request_errors import OWN_USER_HEADER


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    calls: list[list[str]] = []
    monkeypatch.setattr(serve, "run", lambda words: calls.append(["serve", *words]) or 0)
    monkeypatch.setattr(
        client, "run", lambda words, _commands, node: calls.append(["client", *words, node]) or 0
    )
    monkeypatch.delenv("ORCHESTRATOR_API", raising=False)
    return calls


@pytest.mark.parametrize(
    "line",
    [
        "-config /etc/o.json http",
        "--config=/etc/o.json --debug http",
        "-verbose -config=/etc/o.json -stack=true http",
        "http -config /etc/o.json",
    ],
)
def test_the_http_command_starts_a_node(calls: list[list[str]], line: str) -> None:
    assert orchestrator.run(line.split()) == 0
    assert calls == [["serve", "--config", "/etc/o.json"]]


def test_a_command_is_sent_to_the_node_named_in_the_configuration(
    calls: list[list[str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "o.json"
    login = {"AuthenticationMethod": "basic", "HTTPAuthUser": "dba", "HTTPAuthPassword": "secret"}
    file.write_text(
        json.dumps({"BackendDB": "sqlite", "SQLite3DataFile": "/x", "ListenAddress": ":3017", **login})
    )
    monkeypatch.setenv("ORCHESTRATOR_API", "")
    monkeypatch.setenv("ORCHESTRATOR_AUTH_USER", "")
    monkeypatch.setenv("ORCHESTRATOR_AUTH_PASSWORD", "")
    line = [
        "-config",
        str(file),
        "-c",
        "begin-downtime",
        "-i=db1:3306",
        "--duration",
        "1h",
        "cli",
        "--reason=a b",
    ]
    assert orchestrator.run(line) == 0
    assert calls[0][:9] == ["client", "-c", "begin-downtime", "-i", "db1:3306", "-u", "1h", "-r", "a b"]
    api = find_api(Options(node_settings=calls[0][-1]))
    assert api == parse_endpoint("127.0.0.1:3017", auth="dba:secret", header=f"{OWN_USER_HEADER}: true")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("", "specify either http or -c COMMAND"),
        ("-onfig x http", "unknown flag -onfig"),
        ("-config", "-config needs a value"),
        ("serve", "unexpected argument 'serve'"),
        ("-c clusters http", "-c is a client option"),
        ("-discovery=false http", "always polls"),
    ],
)
def test_an_unsupported_command_line_is_refused_with_the_reason(
    calls: list[list[str]], line: str, why: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert orchestrator.run(line.split()) == 2
    assert why in capsys.readouterr().err
    assert calls == []
