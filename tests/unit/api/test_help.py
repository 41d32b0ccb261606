"""Tests help, suggestions for typos, shell completion and the version output."""

from __future__ import annotations

import re
import subprocess

import pytest

from api.cli.main import SUBCOMMANDS, main
from services.version import RELEASE, build_id
from tests.support.nodes.node import ORCHESTRAY


def test_all_three_spellings_of_help_print_the_same_overview(capsys) -> None:
    shown = set()
    for word in ("-h", "--help", "help"):
        assert main([word]) == 0
        shown.add(capsys.readouterr().out)
    (overview,) = shown
    assert [name for name in SUBCOMMANDS if name not in overview] == []


def test_a_client_command_has_help_with_an_example(capsys) -> None:
    assert main(["help", "begin-downtime"]) == 0
    assert "orchestray -c begin-downtime -i db1:3306" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "meant"), [(["serv"], "serve"), (["-c", "relocte"], "relocate"), (["topology"], "-c topology")]
)
def test_a_typo_gets_a_suggestion(capsys, words: list[str], meant: str) -> None:
    assert main(words) == (1 if "-c" in words else 2)
    assert re.search(f"did you mean .*{meant}", capsys.readouterr().err)


@pytest.mark.parametrize(
    ("line", "completed"),
    [
        ("-c begin-d", "begin-downtime"),
        ("check --j", "--json"),
        ("template maria", "mariadb-rebuild"),
        ("sandbox re", "restart"),
        ("sandbox up --self", "--self-healing"),
    ],
)
def test_bash_completes_commands_and_options(capsys, line, completed) -> None:
    main(["completion", "bash"])
    typed = f"COMP_WORDS=({ORCHESTRAY} {line}); COMP_CWORD={len(line.split())}; _orchestray"
    script = f"{capsys.readouterr().out}\n{typed}; echo ${{COMPREPLY[@]}}"
    assert subprocess.check_output(["bash", "-c", script], text=True, timeout=20) == f"{completed}\n"


def test_the_version_names_the_build(capsys, tmp_path) -> None:
    main(["--version"])
    assert re.fullmatch(rf"orchestray {RELEASE}\+[gs][0-9a-f]{{7}}\n", capsys.readouterr().out)
    (tmp_path / "api").mkdir()
    empty = build_id(tmp_path)
    (tmp_path / "api" / "a.py").write_text("changed")
    assert build_id(tmp_path) != empty
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").write_text("ref: refs/heads/main\n")
    (tmp_path / ".git" / "packed-refs").write_text("# pack\n1a2b3c4d5e refs/heads/main\n")
    assert build_id(tmp_path) == "g1a2b3c4"
