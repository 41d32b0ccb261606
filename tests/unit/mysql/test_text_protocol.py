"""Replies are parsed however they are split, and unchanged parts are not parsed again."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.mysql.polling.reply_pattern import ReplyPattern
from services.mysql.protocol.text_protocol import (
    ErrorReply,
    MalformedError,
    ReplyReader,
    Result,
    query_packet,
)
from tests.unit.mysql.replies import Table, error_reply, reply

_TEXTS = st.none() | st.text(max_size=5) | st.sampled_from(["x" * 250, "y" * 251, "z" * 70_000])


@st.composite
def tables(draw: st.DrawFn) -> Table:
    names = draw(st.lists(st.text(min_size=1, max_size=4), min_size=1, max_size=3, unique=True))
    rows = draw(st.lists(st.tuples(*[_TEXTS] * len(names)), max_size=3))
    return names, rows


_REPLIES = st.lists(st.none() | tables(), min_size=1, max_size=4)


def read(data: bytes, *cuts: int, known: list[Result] | None = None) -> list[Result]:
    reader = ReplyReader(known or ())
    places = [0, *sorted({cut % len(data) for cut in cuts} - {0}), len(data)]
    for begin, end in pairwise(places[:-1]):
        assert reader.feed(data[begin:end]) is None
    results = reader.feed(data[places[-2] :])
    assert results is not None
    return results


@given(_REPLIES, _REPLIES, st.lists(st.integers(0, 10**6), max_size=5))
def test_a_reply_is_parsed_regardless_of_the_previous_reply_and_of_splits(
    before: list[Table | None], after: list[Table | None], cuts: list[int]
) -> None:
    results = read(reply(*after), *cuts, known=read(reply(*before)))
    expected = [
        [] if table is None else [dict(zip(table[0], row, strict=True)) for row in table[1]]
        for table in after
    ]
    assert [result.rows for result in results] == expected


_SIMILAR_ROWS = st.lists(
    st.tuples(*[st.sampled_from([None, "", "1", "2", "12", "ä"])] * 3), min_size=2, max_size=2
)


@given(
    st.lists(_SIMILAR_ROWS, max_size=3),
    st.lists(st.tuples(st.integers(0, 5), st.sampled_from("123")), max_size=12),
    st.integers(0, 999),
)
def test_incremental_parsing_of_similar_replies_equals_full_parsing(starts, changes, cut):
    known = None
    for start in starts:
        rows = [list(row) for row in start]
        for place, value in changes:
            rows[place // 3][place % 3] = value
            data = reply((("a", "b", "a"), [tuple(row) for row in rows]), None)
            known = read(data, cut, known=known)
            assert [result.rows for result in known] == [result.rows for result in read(data)]


@given(_TEXTS, _TEXTS, _TEXTS, _TEXTS)
def test_a_pattern_reads_the_values_in_its_gaps_and_rejects_any_other_change(moving, fixed, moved, other):
    def at(uptime, read_only):
        return reply((("name", "value"), [("uptime", uptime), ("read_only", read_only)]), None)

    pattern = ReplyPattern(read(at(moving, fixed)), lambda *row: ["value"] if row == (0, 0) else [])
    assert pattern.read(at(moved, fixed)) == [moved if moved is None else moved.encode()]
    assert (pattern.read(at(moved, other)) is None) == (other != fixed)
    assert pattern.read(at(moved, fixed)[:-1]) is None
    assert pattern.read(at(moved, fixed) + b"\0") is None
    assert pattern.read(error_reply(1227, "denied")) is None


VARIABLES: Table = ("name", "value"), [("uptime", "5"), ("read_only", "ON")]
EMPTY: Table = ("name", "value"), []


def test_unchanged_results_are_reused() -> None:
    first = read(reply(VARIABLES, EMPTY, VARIABLES))
    changed: Table = ("name", "value"), [("uptime", "6"), ("read_only", "ON")]
    second = read(reply(changed, EMPTY, VARIABLES), known=first)
    assert [before is after for before, after in zip(first, second, strict=True)] == [False, True, True]
    assert second[0].names is first[0].names


def test_rows_are_reused_if_only_the_packet_sequence_numbers_differ() -> None:
    first = read(reply(EMPTY, VARIABLES))
    second = read(reply(VARIABLES, VARIABLES), known=first)
    assert second[1] is not first[1]
    assert second[1].rows is first[1].rows


def test_a_value_that_spans_several_packets_is_read() -> None:
    table: Table = ("gtid_executed",), [("u" * (2**24 + 5),), ("v" * (2**24 - 5),)]
    assert [len(row["gtid_executed"] or "") for row in read(reply(table))[0].rows] == [2**24 + 5, 2**24 - 5]


@pytest.mark.parametrize("after", [b"", reply(VARIABLES, None)[:-11]])
def test_an_error_packet_is_raised_with_its_error_number(after: bytes) -> None:
    with pytest.raises(ErrorReply, match=r"^Access denied$") as refused:
        read(error_reply(1045, "Access denied", after))
    assert refused.value.errno == 1045


def test_corrupted_replies_raise_no_unexpected_exception() -> None:
    whole = reply(VARIABLES, None, EMPTY)
    known = read(whole)
    for seed in range(3000):
        noise = random.Random(seed)
        data = bytearray(whole)
        for _ in range(noise.randrange(1, 4)):
            data[noise.randrange(len(data))] = noise.randrange(256)
        try:
            ReplyReader(known if seed % 2 else ()).feed(bytes(data))
        except MalformedError, ErrorReply:
            continue


def test_a_query_is_encoded_as_a_utf8_com_query_packet() -> None:
    assert query_packet("SELECT 'ä'") == b"\x0c\x00\x00\x00\x03SELECT '\xc3\xa4'"
