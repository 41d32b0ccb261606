"""Help, suggestions, completion and the version."""

from __future__ import annotations

import re
import subprocess

import pytest

from api.cli.main import SUBCOMMANDS, main
from services.version import RELEASE, build_id


def test_all_three_spellings_give_the_same_overview(capsys) -> None:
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
    assert main(words) == 1
    assert re.search(f"did you mean .*{meant}", capsys.readouterr().err)


def test_bash_completes_a_client_command(capsys) -> None:
    main(["completion", "bash"])
    typed = "COMP_WORDS=(orchestray -c begin-d); COMP_CWORD=2; _orchestray; echo ${COMPREPLY[@]}"
    script = f"{capsys.readouterr().out}\n{typed}"
    assert subprocess.check_output(["bash", "-c", script], text=True, timeout=20) == "begin-downtime\n"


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
