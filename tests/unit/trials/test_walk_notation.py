"""The text notation of walks loses nothing, and rejects text that it does not understand."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.trials.scenario import Fault, Replica, Scenario
from tests.trials.walks.generator import walk_of
from tests.trials.walks.notation import format_section, parse_sections, parse_walk, walk_fields
from tests.trials.walks.walk import Kind, Pace, Step, Walk

TEXT = """\
[example]
cluster = mysql; lossless; m>a a>b; hosts amb; rejoin auto; MyISAM; policy lossless.block; sync_relay_log
steps = restore: snapshot (bam, on master, soon); fault: master isolated (mab, lasts 1, outgoing)
"""
WALK = Walk(
    cluster=Scenario(
        name="example",
        flavour="mysql",
        durability="lossless",
        replicas=(Replica("a"), Replica("b", source="a")),
        fault=Fault.KILL,
        order=("a", "m", "b"),
        policy="lossless.block",
    ),
    steps=(
        Step(Kind.RESTORE, "snapshot", pace=Pace.SOON, on_master=True, order=("b", "a", "m")),
        Step(Kind.FAULT, "master isolated", lasts=1, order=("m", "a", "b"), direction="outgoing"),
    ),
    rejoin_policy="auto",
    schema="MyISAM",
    sync_relay_log=True,
)


def _parse(text: str) -> Walk:
    ((name, fields),) = parse_sections(text).items()
    return parse_walk(name, fields)


def test_an_example_is_read_and_written() -> None:
    assert _parse(TEXT) == WALK
    assert format_section(WALK.name, walk_fields(WALK)) == TEXT


def test_drawn_walks_are_read_back_unchanged() -> None:
    for walk in map(walk_of, range(200)):
        assert _parse(format_section(walk.name, walk_fields(walk))) == walk


@pytest.mark.parametrize(
    "word", ["mysql", "MyISAM", "sync_relay_log", "restore", "snapshot", "soon", "lasts"]
)
def test_a_misspelled_word_is_rejected(word: str) -> None:
    with pytest.raises(ValueError, match=f"{word}x"):
        _parse(TEXT.replace(word, f"{word}x"))


def test_a_walk_that_the_notation_cannot_express_is_not_written() -> None:
    with pytest.raises(ValueError, match="cannot express"):
        walk_fields(replace(WALK, cluster=replace(WALK.cluster, wait_count=2)))
