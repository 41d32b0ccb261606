"""Every client command in a message, the web UI or the documentation is accepted by the real parser."""

from __future__ import annotations

import ast
import re
import shlex
from collections.abc import Iterator

import pytest

from api.cli.client.commands import COMMANDS
from api.cli.client.help import BUILT_IN, example
from api.cli.client.main import refuse_unknown_flags
from api.cli.client.options import ClientError, parse
from api.cli.client.paths import request_path
from api.cli.main import SUBCOMMANDS
from tests.support.paths import ROOT

_COMMAND = re.compile(r"orchestray -c\s+([a-z][^`|#]*?)(?=\s*(?:[`|#]|$))")


def _markdown_lines(text: str) -> Iterator[str]:
    """Join inline code that wraps. In fenced blocks, keep the lines and treat ``$(...)`` as inline code."""
    for index, part in enumerate(text.split("```")):
        if index % 2:
            yield from re.sub(r"\$\(([^()]*)\)", r"`\1`", part).splitlines()
        else:
            yield from re.sub(r"`[^`]+`", lambda span: " ".join(span[0].split()), part).splitlines()


def _texts() -> Iterator[str]:
    for folder in ("actors", "api", "services"):
        for file in (ROOT / folder).rglob("*.py"):
            tree = ast.parse(file.read_text(encoding="utf-8"))
            parts = {
                id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values
            }
            for node in ast.walk(tree):
                if isinstance(node, ast.JoinedStr):
                    yield "".join(
                        str(part.value) if isinstance(part, ast.Constant) else "X" for part in node.values
                    )
                elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in parts:
                    yield from (re.sub(r"(?<=\S)  .*", "", line) for line in node.value.splitlines())
    for file in (ROOT / "api" / "web" / "plans").glob("*.js"):
        text = re.sub(r"\$\{[^{}]*\}", "X", file.read_text(encoding="utf-8"))
        yield from re.sub(r"\$\{[^{}]*\}", "X", text).replace("'", "`").splitlines()
    for file in (*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")):
        lines = _markdown_lines(file.read_text(encoding="utf-8"))
        # The reference quotes the help, in which a description follows each command.
        yield from (re.sub(r"(?<=\S)  .*", "", line) for line in lines) if file.stem == "commands" else lines


def parse_error(line: str) -> str:
    """Return why the command line is invalid, or "". A command without any options may omit required ones."""
    words = ["-c", *shlex.split(line)]
    try:
        options = parse(words, {})
        command = COMMANDS.get(options.command)
        if options.leftover or (command is None and options.command not in BUILT_IN):
            return "is not a command"
        refuse_unknown_flags(options.command, command, options)
        if command is not None and len(words) > 2:
            request_path(command, options)
    except ClientError as error:
        return str(error)
    return ""


def test_suggested_client_commands_parse() -> None:
    found = {command for text in _texts() for command in _COMMAND.findall(text)}
    assert len(found) > 60
    assert {command: error for command in found if (error := parse_error(command))} == {}


def test_suggested_subcommands_exist() -> None:
    named = {name for text in _texts() for name in re.findall(r"`orchestray ([a-z][a-z-]+)[ `]", text)}
    assert named - {"help"} <= set(SUBCOMMANDS)


def test_the_example_of_each_command_parses() -> None:
    examples = (example(command).removeprefix("orchestray -c ") for command in COMMANDS.values())
    assert [line for line in examples if parse_error(line)] == []


@pytest.mark.parametrize("line", ["begin-downtime -i db1 -R why", "recover -i db1 --accept-loss", "nothing"])
def test_the_check_detects_an_invalid_command(line: str) -> None:
    assert parse_error(line)
