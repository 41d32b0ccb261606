"""Tests the short sentence that tells an operator why no replica was promoted."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.model.keys import InstanceKey
from services.views.words import ShortNames, describe_refusal, shorten_message
from tests.unit.planning.builders import LOSSLESS, acknowledging, master, refusal_of, replica

NAMES = ShortNames([InstanceKey(name, 3306) for name in "mab"])


def test_a_refusal_names_the_unreachable_replica_that_may_hold_writes() -> None:
    refused = refusal_of(master(**LOSSLESS), replica("a"), gone=[acknowledging("b")])
    sentence = "b cannot be reached and may hold acknowledged writes"
    assert describe_refusal(replace(refused.cause, text="any wording"), refused.ranking, NAMES) == sentence


def test_a_refusal_names_the_replica_with_promotion_rule_must_not() -> None:
    refused = refusal_of(master(), replica("a", promotion_rule="must_not", data_center="there"))
    assert (
        describe_refusal(replace(refused.cause, text="any wording"), refused.ranking, NAMES)
        == "a may not be promoted: promotion rule must_not"
    )


@pytest.mark.parametrize(
    ("reason", "words"),
    [
        ("a:3306 had retrieved x:1, and lost it", "a had retrieved x:1, and lost it"),
        ("elsewhere:3306 is unreachable.", "elsewhere:3306 is unreachable"),
        ("x" * 500 + ": the remedy", "x" * 500 + ": the remedy"),
    ],
)  # fmt: skip
def test_other_reasons_are_shown_with_short_server_names(reason: str, words: str) -> None:
    assert shorten_message(reason, NAMES) == words
