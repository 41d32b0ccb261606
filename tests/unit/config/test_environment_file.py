"""Tests secrets in an ``EnvironmentFile``, which is read again on reload."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.config import ConfigurationError, load, reload
from services.config.environment_file import read_environment
from tests.unit.config.helpers import write


def test_the_file_is_parsed_with_systemd_syntax(tmp_path: Path) -> None:
    lines = (
        "# note", "; note", "", "no assignment", "A=one", "B = two words \r", 'C="d\\"q\\x$y"', "D='a\\b\"'",
        "E=back\\\\slash ", "F=", "export G=7", "A=last", "H=a'b#c",
    )  # fmt: skip
    assert read_environment(write(tmp_path / "env", "\n".join(lines))) == {
        "A": "last",
        "B": "two words",
        "C": 'd"q\\x$y',
        "D": 'a\\b"',
        "E": "back\\slash",
        "F": "",
        "G": "7",
        "H": "a'b#c",
    }


def test_a_rotated_password_is_read_at_a_reload(tmp_path: Path) -> None:
    secrets = write(tmp_path / "secrets.env", "PASSWORD=one\n")
    file = write(
        tmp_path / "f",
        {
            "EnvironmentFile": str(secrets),
            "MySQLTopologyPassword": "${PASSWORD}",
            "HTTPAuthPassword": "${HTTP}",
        },
    )
    first = load([file], env={"PASSWORD": "of the start", "HTTP": "h"})
    assert first.settings.MySQLTopologyPassword.reveal() == "one"
    assert first.from_environment == {"HTTPAuthPassword": "HTTP"}
    write(secrets, "PASSWORD=two\n")
    assert reload(first, env={"HTTP": "h"}).settings.MySQLTopologyPassword.reveal() == "two"


def test_an_unreadable_or_malformed_file_is_reported_without_its_secrets(tmp_path: Path) -> None:
    file = write(tmp_path / "f", {"EnvironmentFile": "/none/such", "MySQLTopologyPassword": "${PASSWORD}"})
    with pytest.raises(ConfigurationError) as caught:
        load([file], env={})
    (problem,) = caught.value.problems
    assert problem.startswith(f"{file}: EnvironmentFile: /none/such: cannot be read: ")
    write(file, {"EnvironmentFile": str(write(tmp_path / "env", "A='tops3cret"))})
    with pytest.raises(ConfigurationError, match="line 1: the value of A has no closing quote") as caught:
        load([file], env={})
    assert "tops3cret" not in str(caught.value)
