"""Tests the sources of secrets, and that no message or repr reveals them."""

from __future__ import annotations

import json
import pickle
import traceback
from pathlib import Path

import pytest

from services.config import KEYS, ConfigurationError, Secret, from_mapping, load, reload
from tests.unit.config.helpers import loaded, problem_with, warning_for, write

SECRETS = [name for name, key in KEYS.items() if key.is_secret]
HIDDEN = "tops3cret"


def test_a_secret_is_visible_only_through_reveal() -> None:
    secret = Secret(HIDDEN)
    assert secret.reveal() == HIDDEN
    for text in (repr(secret), str(secret), f"{secret}", "%s" % secret, repr([secret]), f"{secret!r:>20}"):  # noqa: UP031
        assert HIDDEN not in text
    with pytest.raises(TypeError):
        json.dumps(secret)
    assert secret == Secret(HIDDEN)
    assert secret != Secret("")
    assert secret != HIDDEN
    assert bool(secret)
    assert not Secret()
    assert pickle.loads(pickle.dumps(secret)) == secret
    assert len({secret, Secret(HIDDEN)}) == 1


def test_repr_and_str_of_a_configuration_mask_secrets() -> None:
    configuration = from_mapping(dict.fromkeys(SECRETS, HIDDEN))
    assert all(getattr(configuration.settings, name).reveal() == HIDDEN for name in SECRETS)
    for text in (repr(configuration), str(configuration), repr(configuration.settings)):
        assert HIDDEN not in text
        assert "***" in text


@pytest.mark.parametrize("name", SECRETS)
@pytest.mark.parametrize("wrong", [[HIDDEN], {HIDDEN: HIDDEN}, HIDDEN + "\0", HIDDEN + "\ud800"])
def test_no_error_shows_a_secret(name: str, wrong: object) -> None:
    problem = problem_with({name: wrong})
    assert problem.startswith(f"{name}: ")
    assert HIDDEN not in problem


@pytest.mark.parametrize(
    "content",
    [
        f'{{"MySQLTopologyPassword": "{HIDDEN}" "x"}}',
        f'{{"MySQLTopologyPassword": "{HIDDEN}',
        f'{{"MySQLTopologyPassword": {HIDDEN}}}',
        f'{{"MySQLTopologyPassword": "{HIDDEN}", "A": NaN}}',
        f'{{"MySQLTopologyPasword": "{HIDDEN}", "BackendDB": 3}}',
        f'{{"HTTPAdvertise": "http://me:{HIDDEN}@h:3000"}}',
    ],
)
def test_file_errors_and_their_chained_exceptions_show_no_secret(content: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError) as caught:
        load([write(tmp_path / "f", content)])
    error: BaseException | None = caught.value
    assert HIDDEN not in "".join(traceback.format_exception(caught.value))
    while error is not None:
        assert HIDDEN not in repr(vars(error)) + repr(error)
        error = error.__context__


@pytest.mark.parametrize("name", SECRETS)
def test_every_secret_can_come_from_an_environment_variable(name: str) -> None:
    settings = from_mapping({name: "${ORC_SECRET}"}, env={"ORC_SECRET": HIDDEN}).settings
    assert getattr(settings, name).reveal() == HIDDEN


@pytest.mark.parametrize("name", SECRETS)
def test_an_unset_variable_is_an_error(name: str) -> None:
    assert problem_with({name: "${ORC_SECRET}"}, env={"ORC_SECRETS": "x"}) == (
        f'{name}: the environment variable "ORC_SECRET" is not set; set it for the service'
    )


def test_an_unset_variable_for_a_backend_that_is_not_used_is_a_warning() -> None:
    sqlite = {"BackendDB": "sqlite", "SQLite3DataFile": "/o.db"}
    assert warning_for({**sqlite, "MySQLOrchestratorPassword": "${NONE}"}) == (
        'MySQLOrchestratorPassword: the environment variable "NONE" is not set, and SQLite does not need '
        "it; remove the key"
    )


def test_an_empty_variable_is_an_empty_secret() -> None:
    configuration = from_mapping({"HTTPAuthPassword": "${X}"}, env={"X": ""})
    assert configuration.settings.HTTPAuthPassword == Secret("")


@pytest.mark.parametrize("text", ["a${X}", "${X}b", "$X", "${}", "${X", "$${X}"])
def test_a_variable_is_expanded_only_if_it_is_the_whole_value(text: str) -> None:
    configuration = from_mapping({"HTTPAuthPassword": text}, env={"X": "no"})
    assert configuration.settings.HTTPAuthPassword.reveal() == text


def test_variables_are_not_expanded_recursively() -> None:
    configuration = from_mapping({"HTTPAuthPassword": "${X}"}, env={"X": "${Y}", "Y": "no"})
    assert configuration.settings.HTTPAuthPassword.reveal() == "${Y}"


def test_variables_are_not_expanded_in_non_secret_keys() -> None:
    assert from_mapping({"WebMessage": "${X}"}, env={"X": "no"}).settings.WebMessage == "${X}"


@pytest.mark.parametrize("which", ["Topology", "Orchestrator"])
def test_a_credentials_file_overrides_user_and_password(which: str, tmp_path: Path) -> None:
    path = write(
        tmp_path / "cnf", f"# ours\n[mysqld]\nuser = no\n\n[client]\nuser = orc\npassword = {HIDDEN}\n"
    )
    settings = loaded(
        **{
            f"MySQL{which}CredentialsConfigFile": str(path),
            f"MySQL{which}User": "plain",
            f"MySQL{which}Password": "${UNSET}",
        }
    ).settings
    assert getattr(settings, f"MySQL{which}User") == "orc"
    assert getattr(settings, f"MySQL{which}Password").reveal() == HIDDEN


@pytest.mark.parametrize(
    ("line", "password"),
    [
        ("password=a b", "a b"),
        ("  PASSWORD  =  x  ", "x"),
        ("password = x # note", "x"),
        ('password = "a#b;c\\"d\\\\e"', 'a#b;c"d\\e'),
        ('password = "x" ; note', "x"),
        ("password = 'a\"#b'", 'a"#b'),
        ("password = a=b%c${d", "a=b%c${d"),
        ("password =", ""),
        ("password = a;b", "a;b"),
        ('password = "a', '"a'),
        ("password = 'a' b", "'a' b"),
        ("loose-password = a\\sb", "a b"),
        ("password = x\r", "x"),
        ("password = ä\u2028b", "ä\u2028b"),
    ],
)
def test_a_password_in_a_credentials_file_is_parsed_with_option_file_syntax(
    line: str, password: str, tmp_path: Path
) -> None:
    path = write(
        tmp_path / "cnf",
        f"[ Client ] # ours\n; note\nport = 1\nskip-name\n{line}\n[mysql]\npassword=no\n".encode(),
    )
    settings = loaded(MySQLTopologyCredentialsConfigFile=str(path), MySQLTopologyUser="plain").settings
    assert settings.MySQLTopologyPassword.reveal() == password
    assert settings.MySQLTopologyUser == "plain"


def test_included_credentials_files_are_followed_and_a_missing_password_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "more").mkdir()
    write(tmp_path / "user.cnf", "[client]\nuser = orc\n")
    path = write(tmp_path / "cnf", f"!include user.cnf\n!includedir {tmp_path / 'more'}\n")
    without = loaded(MySQLTopologyCredentialsConfigFile=str(path))
    assert without.settings.MySQLTopologyUser == "orc"
    assert any("has no password under [client]" in warning for warning in without.warnings)
    write(tmp_path / "more" / "a.cnf", f"[client]\npassword = {HIDDEN}\n")
    write(tmp_path / "more" / "b.bak", "[client]\npassword = old\n")
    complete = loaded(MySQLTopologyCredentialsConfigFile=str(path))
    assert complete.settings.MySQLTopologyPassword.reveal() == HIDDEN
    assert not any("has no password" in warning for warning in complete.warnings)


def test_a_variable_in_a_credentials_file_is_expanded_and_must_be_set(tmp_path: Path) -> None:
    path = write(tmp_path / "cnf", "[client]\npassword = ${ORC}\n")
    mapping = {"MySQLTopologyCredentialsConfigFile": str(path)}
    settings = from_mapping(mapping, env={"ORC": HIDDEN}).settings
    assert settings.MySQLTopologyPassword.reveal() == HIDDEN
    with pytest.raises(ConfigurationError) as caught:
        from_mapping(mapping, env={})
    assert str(caught.value).startswith(f'{path}: MySQLTopologyPassword: the environment variable "ORC"')


@pytest.mark.parametrize(
    ("content", "what"),
    [
        ("", "has neither user nor password under [client]; add them"),
        ("[mysqld]\nuser=x\n", "has neither user nor password under [client]; add them"),
        ("[client]\nuser\n", "line 2: the user has no value; write user = VALUE"),
        ("!source other.cnf\n", "line 1: write !include FILE or !includedir FOLDER"),
        ("!include cnf\n", "line 1: more than 100 files are included; check for an include loop"),
        (b"[client]\nuser=\xff\n", "line 2: is not UTF-8; save the file as UTF-8"),
        (None, "cannot be read: No such file or directory; create it or correct the path"),
    ],
)
def test_a_bad_credentials_file_is_an_error(content: object, what: str, tmp_path: Path) -> None:
    path = tmp_path / "cnf"
    if content is not None:
        write(path, content)
    problem = problem_with({"MySQLTopologyCredentialsConfigFile": str(path)})
    assert problem == f"MySQLTopologyCredentialsConfigFile: {path}: {what}"


def test_a_reload_reads_credentials_and_environment_again(tmp_path: Path) -> None:
    credentials = write(tmp_path / "cnf", "[client]\npassword = one\n")
    file = write(
        tmp_path / "f",
        {"MySQLTopologyCredentialsConfigFile": str(credentials), "HTTPAuthPassword": "${X}"},
    )
    first = load([file], env={"X": "1"})
    write(credentials, "[client]\npassword = two\n")
    second = reload(first, env={"X": "2"})
    assert second.settings.MySQLTopologyPassword.reveal() == "two"
    assert second.settings.HTTPAuthPassword.reveal() == "2"
