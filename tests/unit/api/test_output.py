from __future__ import annotations

import json

import pytest

from api.cli.output import Output
from services.config import from_mapping

EVENT = {
    "Seq": 7, "At": "2026-11-22T20:46:24Z", "Kind": "recovery", "Message": "promoted b:1", "Cluster": "a:1",
    "Instance": {"Hostname": "a", "Port": 1}, "Recovery": "17:ab",
}  # fmt: skip
TEXT = "20:46:24 recovery   promoted b:1\n"


@pytest.mark.parametrize(
    ("wanted", "is_json"), [(None, False), ("text", False), ("json", True), ("auto", True)]
)
def test_log_format_selects_text_or_json_lines(
    wanted: str | None, is_json: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    output = Output()
    output.follow(from_mapping({"LogFormat": wanted} if wanted else {}).settings)
    output.event(EVENT)
    output.say("stopping")
    event, own = capsys.readouterr().out.splitlines(keepends=True)
    if not is_json:
        assert (event, own) == (TEXT, "stopping\n")
        return
    assert json.loads(event) == {
        "at": EVENT["At"], "kind": "recovery", "message": "promoted b:1", "instance": "a:1", "cluster": "a:1",
        "recovery": "17:ab",
    }  # fmt: skip
    assert json.loads(own).items() >= {"kind": "serve", "message": "stopping"}.items()


def test_an_event_without_the_optional_fields_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    output = Output()
    output.event({name: EVENT[name] for name in ("At", "Kind", "Message")})
    assert capsys.readouterr().out == TEXT
