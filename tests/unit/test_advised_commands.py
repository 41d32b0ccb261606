"""Every command and key in a message, the web UI or the manual is accepted by the real parser."""

from __future__ import annotations

import argparse
import ast
import json
import re
import shlex
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from functools import cache

import pytest

from api.cli.client.commands import COMMANDS
from api.cli.client.help import BUILT_IN, example
from api.cli.client.main import refuse_unknown_flags
from api.cli.client.options import ClientError, parse
from api.cli.client.paths import request_path
from api.cli.main import SUBCOMMANDS, main
from api.routes.refused import REFUSED
from services.config.cluster_settings import BY_CLUSTER
from services.config.errors import InvalidValueError
from services.config.settings import KEYS
from services.model.advice import Command
from services.model.keys import InstanceKey
from tests.support.paths import ROOT

_COMMAND = re.compile(r"orchestray -c\s+([a-z][^`|#]*?)(?=\s*(?:[`|#]|$))")
_SUBCOMMAND = re.compile(
    r"(?:^ *|[`/]|-- |\$ |&& |--rm )orchestray ([a-z][a-z-]+(?: [^`|#>]*?)?)(?=\s*(?:[`|#>]|&&|$))"
)
_PAGES = {file: file.read_text(encoding="utf-8") for file in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"))}
_REFUSED_ROUTES = {path.partition("/")[0] for _, paths in REFUSED for path in paths}
_REFUSED_COMMANDS = {
    name for name, command in COMMANDS.items() if command.path.partition("/")[0] in _REFUSED_ROUTES
}


def _markdown_lines(text: str) -> Iterator[str]:
    """Join inline code that wraps. In fenced blocks, keep the lines and treat ``$(...)`` as inline code."""
    for index, part in enumerate(text.split("```")):
        if index % 2:
            yield from re.sub(r"\$\(([^()]*)\)", r"`\1`", part).splitlines()
        else:
            yield from re.sub(r"`[^`]+`", lambda span: " ".join(span[0].split()), part).splitlines()


def _sample(node: ast.expr) -> str:
    """Return the text of a string, with X for each value that is computed."""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_sample, node.values))
    return str(node.value) if isinstance(node, ast.Constant) else "X"


def _command_value(call: ast.Call, folder: str) -> Command | None:
    """Return an example of a `Command` value. One without a server gets that of its finding."""
    if folder != "services" or getattr(call.func, "id", "") != "Command" or _sample(call.args[0]) == "X":
        return None
    given = dict(zip(("name", "server", "options", "other"), call.args, strict=False))
    given |= {keyword.arg: keyword.value for keyword in call.keywords}
    name, options = _sample(given["name"]), _sample(given["options"]) if "options" in given else ""
    keys = {field: InstanceKey("db1", 3306) for field in ("server", "other") if field in given}
    if options and "-i " not in options and "-a " not in options and name not in ("api", "cancel-operation"):
        keys.setdefault("server", InstanceKey("db1", 3306))
    return Command(name, options="" if options == "X" else options, **keys)


def _source_texts() -> Iterator[str]:
    for folder in ("actors", "api", "services"):
        for file in (ROOT / folder).rglob("*.py"):
            tree = ast.parse(file.read_text(encoding="utf-8"))
            parts = {
                id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values
            }
            for node in ast.walk(tree):
                if isinstance(node, ast.JoinedStr):
                    yield _sample(node)
                elif isinstance(node, ast.Call) and (command := _command_value(node, folder)):
                    yield str(command)
                elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in parts:
                    yield from (re.sub(r"(?<=\S)  .*", "", line) for line in node.value.splitlines())
    for file in (ROOT / "api" / "web" / "plans").glob("*.js"):
        text = re.sub(r"\$\{[^{}]*\}", "X", file.read_text(encoding="utf-8"))
        yield from re.sub(r"\$\{[^{}]*\}", "X", text).replace("'", "`").splitlines()


def _manual_lines() -> Iterator[str]:
    for file, text in _PAGES.items():
        lines = _markdown_lines(text.replace("\\\n", ""))
        # The reference quotes the help, in which a description follows each command.
        yield from (re.sub(r"(?<=\S)  .*", "", line) for line in lines) if file.stem == "commands" else lines


@cache
def _texts() -> list[str]:
    return [*_source_texts(), *_manual_lines()]


def _inline_code() -> set[str]:
    """Return the manual's inline code. The changelog may name what no longer exists."""
    pages = (text for file, text in _PAGES.items() if file.name != "CHANGELOG.md")
    return {
        span for text in pages for line in _markdown_lines(text) for span in re.findall("`([^`]+)`", line)
    }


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


def test_no_service_spells_a_client_command_as_text() -> None:
    files = (ROOT / "services").rglob("*.py")
    assert [file.name for file in files if "orchestray -c" in file.read_text(encoding="utf-8")] == [
        "advice.py"
    ]


def test_the_flags_of_a_client_command_that_is_named_in_prose_exist() -> None:
    spans = [span.split() for span in _inline_code() if re.fullmatch(r"[a-z-]+ .*--[a-z].*", span)]
    named = [(COMMANDS[name], words) for name, *words in spans if name in COMMANDS]
    assert len(named) > 3
    for command, words in named:
        refuse_unknown_flags(command.names[0], command, parse(["-c", command.names[0], *words], {}))


def test_each_row_of_the_reference_parses_with_all_its_options() -> None:
    table = _PAGES[ROOT / "docs/reference/commands.md"].partition("## Client commands")[2]
    rows = [re.sub(r"[\[\]]", "", row) for row in re.findall(r"(?m)^\| `([^`]+)`", table)]
    assert len(rows) == len(BUILT_IN) + len(set(COMMANDS.values()))
    assert {row: error for row in rows if (error := parse_error(row))} == {}


def test_a_command_that_is_always_refused_says_so_and_is_never_advised() -> None:
    described = {name for name, command in COMMANDS.items() if command.description.startswith("Refused")}
    assert described == _REFUSED_COMMANDS and "match" in described
    advised = {command.split()[0] for text in _texts() for command in _COMMAND.findall(text)}
    assert advised & _REFUSED_COMMANDS == set()


class _Accepted(BaseException):
    """Ends a subcommand once it has parsed its arguments, before it does anything."""


@pytest.fixture
def subcommand_error(monkeypatch, capsys) -> Callable[..., str]:
    """Return a function that says why a subcommand is invalid. In prose, it may omit required arguments."""
    real_parse, real_error, is_complete = (
        argparse.ArgumentParser.parse_args,
        argparse.ArgumentParser.error,
        [True],
    )

    def accept(*_args, **_kwargs):
        raise _Accepted

    def error(parser, message):
        if is_complete[-1] or "required" not in message:
            real_error(parser, message)

    monkeypatch.setattr(argparse.ArgumentParser, "parse_args", lambda *args: accept(real_parse(*args)))
    mixed = argparse.ArgumentParser.parse_intermixed_args
    monkeypatch.setattr(argparse.ArgumentParser, "parse_intermixed_args", lambda *args: accept(mixed(*args)))
    monkeypatch.setattr(argparse.ArgumentParser, "error", error)
    for module in ("show", "raft", "client.main"):  # these have parsers of their own
        monkeypatch.setattr(f"api.cli.{module}.find_api", accept)

    def why_invalid(line: str, *, is_prose: bool = False) -> str:
        is_complete.append(not is_prose)
        words = shlex.split(re.sub(r"[\[\]]", "", line))
        is_mention = is_prose and not any(word.startswith("-") for word in words)
        if is_mention and words[0] in (*SUBCOMMANDS, "help"):
            return ""
        try:
            status = main(words)
        except _Accepted:
            status = 0
        except SystemExit as stop:
            status = stop.code
        why = "".join(capsys.readouterr()).strip().rpartition("\n")[2]
        lacks_last_value = is_prose and why.endswith(f"{words[-1]}: expected one argument")
        return "" if not status or lacks_last_value else why or f"exits with {status}"

    return why_invalid


def test_suggested_subcommands_parse_with_their_flags(subcommand_error) -> None:
    in_prose = {
        line
        for text in _texts()
        for span in re.findall("`[^`]+`", text)
        for line in _SUBCOMMAND.findall(span)
    }
    in_prose |= {span for span in _inline_code() if span.split()[0] in SUBCOMMANDS.keys() - COMMANDS.keys()}
    blocks = (text for text in _manual_lines() if text.startswith("    ") and "`" not in text)
    in_blocks = {line for text in blocks for line in _SUBCOMMAND.findall(text)}
    in_blocks.remove("rolling-restart CLUSTER")  # the overview names it without its required option
    assert len(in_prose) > 40 and len(in_blocks) > 30
    errors = {line: subcommand_error(line, is_prose=line not in in_blocks) for line in in_prose | in_blocks}
    assert {line: error for line, error in errors.items() if error} == {}


@pytest.mark.parametrize(
    "line",
    ["check --lenient", "show shop --force", "raft status --dry-run", "explain --all", "import", "nothing"],
)
def test_the_check_detects_an_invalid_subcommand(subcommand_error, line: str) -> None:
    assert subcommand_error(line)


def _configurations(text: str) -> Iterator[dict[str, object]]:
    """Yield the page's JSON objects that have a configuration key, or are printed without braces."""
    blocks = re.findall(r"(?m)(?<=\n\n)(?:^ {4,}\S.*\n)+", text) + re.findall(
        r"(?ms)^```json\n(.*?)^```", text
    )
    for code in map(str.strip, (*blocks, *re.findall("`([^`]+)`", text.replace("```", "")))):
        if re.match(r'"[A-Z]\w+":', code):
            yield json.loads(f"{{{code.rstrip(',')}}}")
        elif code.startswith("{") and not KEYS.keys().isdisjoint(re.findall(r'"(\w+)":', code)):
            yield json.loads(code)


def configuration_errors(text: str) -> Iterator[str]:
    for name, value in (item for given in _configurations(text) for item in given.items()):
        try:
            KEYS[name].kind.read(value)
        except (KeyError, InvalidValueError) as error:
            yield f"{name}: {error!r}"


def test_printed_configurations_have_known_keys_and_valid_values() -> None:
    assert sum(1 for text in _PAGES.values() for _ in _configurations(text)) > 20
    assert [(file.name, error) for file, text in _PAGES.items() for error in configuration_errors(text)] == []


@pytest.mark.parametrize("code", ['"RejoinPolicy": "rewind"', '{"ObserveOnly": true, "RejoinByUndo": true}'])
def test_the_check_detects_an_invalid_configuration(code: str) -> None:
    assert list(configuration_errors(f"Set `{code}`.")) and list(
        configuration_errors(f"Set:\n\n    {code}\n")
    )


def test_keys_and_other_names_in_prose_exist() -> None:
    """A key cannot be told from a field or a finding by its form, so each must be a word of the product."""
    files = (
        file for folder in ("actors", "api", "services", "deploy") for file in (ROOT / folder).rglob("*")
    )
    texts = (file.read_text(errors="ignore") for file in files if file.is_file() and file.suffix != ".pyc")
    known = {word for text in texts for word in re.findall(r"[A-Z]\w+", text)}
    known |= {word.removesuffix("StructureWarning") for word in known}
    names = {span for span in _inline_code() if re.fullmatch(r"[A-Z]+[a-z]+[A-Z][A-Za-z]*", span)}
    assert len(names) > 200
    assert names - known == set()


def test_the_list_of_keys_for_single_clusters_is_exact() -> None:
    page = _PAGES[ROOT / "docs/reference/configuration.md"]
    section = page.partition("These keys can be set per cluster:")[2].partition("\n## ")[0]
    patterns = [name.replace("…", "*") for name in re.findall("`([^`]+)`", section)]
    listed = {name for name in KEYS if any(fnmatchcase(name, pattern) for pattern in patterns)}
    proxy_keys = {name for name in KEYS if name.startswith("ProxySQL")}
    assert listed == BY_CLUSTER - proxy_keys
    assert proxy_keys - BY_CLUSTER == {
        f"ProxySQLAdmin{end}" for end in ("Port", "User", "Password", "UseTLS", "SSLCAFile")
    }


def test_suggested_subcommands_exist() -> None:
    named = {name for text in _texts() for name in re.findall(r"`orchestray ([a-z][a-z-]+)[ `]", text)}
    assert named - {"help"} <= set(SUBCOMMANDS)


def test_the_example_of_each_command_parses() -> None:
    examples = (example(command).removeprefix("orchestray -c ") for command in COMMANDS.values())
    assert [line for line in examples if parse_error(line)] == []


@pytest.mark.parametrize("line", ["begin-downtime -i db1 -R why", "recover -i db1 --accept-loss", "nothing"])
def test_the_check_detects_an_invalid_command(line: str) -> None:
    assert parse_error(line)
