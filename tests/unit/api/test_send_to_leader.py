"""A job's requests outlast an election, and none that may have been done is sent twice unless it can be."""

from types import SimpleNamespace

import pytest

from api.cli.client import following


@pytest.mark.parametrize(
    ("code", "is_idempotent", "is_repeated"),
    [
        ("not-leader", False, True),
        ("unconfirmed", True, True),
        ("unconfirmed", False, False),
        ("", True, False),
    ],
)
def test_a_request_is_repeated_only_where_that_is_safe(code, is_idempotent, is_repeated, monkeypatch):
    monkeypatch.setattr(following, "_POLL_SECONDS", 0)
    replies = iter([{"Code": "ERROR", "ErrorCode": code}, {"Code": "OK"}])
    api = SimpleNamespace(get=lambda path, changes: next(replies))
    reply = following.send_to_leader(api, "begin-downtime", is_idempotent=is_idempotent)
    assert (reply["Code"] == "OK") is is_repeated
