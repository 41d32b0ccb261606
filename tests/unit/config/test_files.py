"""Tests how configuration files are located and merged, and the errors for invalid files."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from services.config import ConfigurationError, Settings, load, loading
from services.config.files import MAX_FILE_BYTES
from tests.unit.config.helpers import problems_of, write


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ('{\n  "Debug": true,\n}', "line 2, column 16: trailing comma before the closing bracket; remove it"),
        (
            '{"SSLValidOUs": ["a",]}',
            "line 1, column 21: trailing comma before the closing bracket; remove it",
        ),
        (
            '{\n  // debug\n  "Debug": true}',
            "line 2, column 3: JSON does not allow comments; remove the comment",
        ),
        ('{"Debug": true # on\n}', "line 1, column 16: JSON does not allow comments; remove the comment"),
        (
            '{"Debug": true, /* on */ "ReadOnly": true}',
            "line 1, column 17: JSON does not allow comments; remove the comment",
        ),
        ("{'Debug': true}", "line 1, column 2: JSON does not allow single quotes; use double quotes"),
        ('{"Debug" true}', "line 1, column 10: is not valid JSON: Expecting ':' delimiter"),
        ('{"Debug": true', "line 1, column 15: the file ends too early (Expecting ',' delimiter)"),
        ('{"Debug": yes}', "line 1, column 11: is not valid JSON: Expecting value"),
        (
            '{"WebMessage": "NaN",\n "A": NaN}',
            "line 2, column 7: NaN and Infinity are not valid JSON; write a number",
        ),
        ('{"A": -Infinity}', "line 1, column 7: NaN and Infinity are not valid JSON; write a number"),
        ("[]", "is not a JSON object; it must begin with { and end with }"),
        ('"text"', "is not a JSON object; it must begin with { and end with }"),
        ("", "is empty; write a JSON object, at least {}"),
        (" \n", "is empty; write a JSON object, at least {}"),
        ("[" * 100_000, "is nested too deeply; the configuration is one flat JSON object"),
    ],
)
def test_invalid_json_is_reported_with_position_and_cause(
    content: object, problem: str, tmp_path: Path
) -> None:
    assert problems_of(content, tmp_path) == [problem]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_common_encodings_and_line_endings_are_accepted(encoding: str, newline: str, tmp_path: Path) -> None:
    text = newline.join(["{", ' "WebMessage": "Gr\u00fc\u00dfe",', '\t"Debug" : true', "}", ""])
    loaded = load([write(tmp_path / "f", text.encode(encoding))])
    assert (loaded.settings.WebMessage, loaded.settings.Debug) == ("Gr\u00fc\u00dfe", True)
    assert loaded.warnings == ()


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        (
            '{"Debug": true}\n{"Debug": false}',
            "line 2, column 1: the text after the closing brace is ignored: a file is one JSON object; "
            "remove it",
        ),
        (b'{"Debug": true,\n"WebMessage": "\xfc"}', "line 2: is not UTF-8; save the file as UTF-8"),
    ],
)
def test_a_file_defect_that_orchestrator_tolerates_is_a_warning(
    content: object, warning: str, tmp_path: Path
) -> None:
    path = write(tmp_path / "f", content)
    loaded = load([path])
    assert loaded.settings.Debug
    assert loaded.warnings == (f"{path}: {warning}",)
    with pytest.raises(ConfigurationError):
        load([path], strict=True)


def test_a_huge_number_is_reported_as_out_of_range(tmp_path: Path) -> None:
    (problem,) = problems_of('{"InstancePollSeconds": ' + "9" * 5_000_000 + "}", tmp_path)
    assert problem.startswith("InstancePollSeconds: 999")
    assert "out of range" in problem
    (problem,) = problems_of('{"DeadInstancePollSecondsMultiplyFactor": 1e999}', tmp_path)
    assert "out of range" in problem


def test_all_problems_of_all_files_are_reported_together(tmp_path: Path) -> None:
    first = write(tmp_path / "one", {"Debug": 1, "ReadOnly": True, "InstancePolSeconds": 3})
    second = write(tmp_path / "two", '{"Debug": true,}')
    third = write(tmp_path / "three", {"DefaultInstancePort": -1})
    with pytest.raises(ConfigurationError) as caught:
        load([first, second, third])
    assert str(caught.value).split("\n") == [
        f"{first}: Debug: 1 is a number; use true or false",
        f"{second}: line 1, column 15: trailing comma before the closing bracket; remove it",
        f"{third}: DefaultInstancePort: -1 is out of range; use a whole number from 1 to 65535",
        f"{first}: InstancePolSeconds: is not a known key; did you mean InstancePollSeconds?",
    ]


def test_a_missing_file_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "none"
    with pytest.raises(ConfigurationError) as caught:
        load([path])
    assert str(caught.value) == (
        f"{path}: cannot be read: No such file or directory; create it or correct the path"
    )


def test_a_directory_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="is a directory; specify a file"):
        load([tmp_path])


def test_a_path_with_a_null_byte_is_an_error() -> None:
    with pytest.raises(ConfigurationError, match=r"cannot be read: .*embedded null"):
        load([Path("/tmp/a\0b")])


def test_an_unreadable_file_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "f"
    path.symlink_to(path)  # a symlink loop is unreadable even for root
    with pytest.raises(
        ConfigurationError, match="cannot be read: Too many levels of symbolic links; make it"
    ):
        load([path])


@pytest.mark.timeout(10)
def test_a_named_pipe_does_not_block(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigurationError, match="is not a regular file"):
        load([tmp_path / "pipe"])


def test_a_huge_file_is_refused(tmp_path: Path) -> None:
    path = write(tmp_path / "f", "{}" + " " * MAX_FILE_BYTES)
    with pytest.raises(ConfigurationError, match=f"is larger than {MAX_FILE_BYTES} bytes"):
        load([path])
    assert load([write(path, "{}" + " " * (MAX_FILE_BYTES - 2))]).warnings == ()


def test_later_files_override_keys_replace_lists_and_merge_maps(tmp_path: Path) -> None:
    first = write(
        tmp_path / "one",
        {
            "InstancePollSeconds": 2,
            "Debug": True,
            "PowerAuthUsers": ["a", "b"],
            "ClusterNameToAlias": {"x": "1", "y": "1"},
        },
    )
    second = write(
        tmp_path / "two",
        {"instancepollseconds": 3, "PowerAuthUsers": ["c"], "ClusterNameToAlias": {"y": "2", "z": "2"}},
    )
    loaded = load([first, second])
    assert loaded.settings.InstancePollSeconds == 3
    assert loaded.settings.Debug is True
    assert loaded.settings.PowerAuthUsers == ("c",)
    assert dict(loaded.settings.ClusterNameToAlias) == {"x": "1", "y": "2", "z": "2"}
    assert loaded.sources == (first, second)
    assert load([second, first]).settings.PowerAuthUsers == ("a", "b")


def test_without_files_the_defaults_apply() -> None:
    loaded = load([])
    assert loaded.sources == ()
    assert loaded.settings.InstancePollSeconds == Settings().InstancePollSeconds


def test_the_default_locations_match_orchestrator() -> None:
    assert [str(path) for path in loading.DEFAULT_LOCATIONS] == [
        "/etc/orchestrator.conf.json",
        "conf/orchestrator.conf.json",
        "orchestrator.conf.json",
    ]


def test_default_locations_that_exist_are_read_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loading, "DEFAULT_LOCATIONS", (Path("etc/o"), Path("conf/o"), Path("o")))
    monkeypatch.chdir(tmp_path)
    assert load(None).sources == ()
    (tmp_path / "conf").mkdir()
    write(tmp_path / "conf" / "o", {"InstancePollSeconds": 2, "Debug": True})
    write(tmp_path / "o", {"InstancePollSeconds": 3})
    loaded = load(None)
    assert loaded.sources == (tmp_path / "conf" / "o", tmp_path / "o")
    assert (loaded.settings.InstancePollSeconds, loaded.settings.Debug) == (3, True)


def test_a_default_location_that_exists_and_cannot_be_read_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loading, "DEFAULT_LOCATIONS", (tmp_path,))
    with pytest.raises(ConfigurationError, match="is a directory"):
        load(None)
