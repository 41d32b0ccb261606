"""Replies of a server are read whole, however they arrive, and what is unchanged is not read again."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.mysql import text_protocol
from services.mysql.text_protocol import ErrorReply, MalformedError, ReplyReader, Result, query_packet
from tests.unit.mysql.replies import Table, refusal, reply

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
def test_a_reply_is_read_whatever_was_known_and_however_it_is_cut(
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
def test_a_series_of_similar_replies_is_read_like_new_ones(starts, changes, cut):
    known = None
    for start in starts:
        rows = [list(row) for row in start]
        for place, value in changes:
            rows[place // 3][place % 3] = value
            data = reply((("a", "b", "a"), [tuple(row) for row in rows]), None)
            known = read(data, cut, known=known)
            assert [one.rows for one in known] == [one.rows for one in read(data)]


def test_advancing_values_are_read_without_parsing_and_leave_earlier_rows_alone(monkeypatch):
    def at(uptime):
        return reply((("name", "value"), [("uptime", uptime), ("read_only", "ON")]))

    second = read(at("11"), known=read(at("10")))
    monkeypatch.delattr(text_protocol, "_read_strings")
    (third,) = read(at("12"), known=second)
    assert [one.rows[0]["value"] for one in (*second, third)] == ["11", "12"]
    assert third.rows[1] is second[0].rows[1]


VARIABLES: Table = ("name", "value"), [("uptime", "5"), ("read_only", "ON")]
EMPTY: Table = ("name", "value"), []


def test_what_is_unchanged_is_the_same_object() -> None:
    first = read(reply(VARIABLES, EMPTY, VARIABLES))
    changed: Table = ("name", "value"), [("uptime", "6"), ("read_only", "ON")]
    second = read(reply(changed, EMPTY, VARIABLES), known=first)
    assert [one is other for one, other in zip(first, second, strict=True)] == [False, True, True]
    assert second[0].names is first[0].names


def test_rows_are_the_same_objects_where_only_packets_are_numbered_otherwise() -> None:
    first = read(reply(EMPTY, VARIABLES))
    second = read(reply(VARIABLES, VARIABLES), known=first)
    assert second[1] is not first[1]
    assert second[1].rows is first[1].rows


def test_a_text_of_more_than_a_packet() -> None:
    table: Table = ("gtid_executed",), [("u" * (2**24 + 5),), ("v" * (2**24 - 5),)]
    assert [len(row["gtid_executed"] or "") for row in read(reply(table))[0].rows] == [2**24 + 5, 2**24 - 5]


@pytest.mark.parametrize("after", [b"", reply(VARIABLES, None)[:-11]])
def test_a_refusal_is_raised_with_its_number(after: bytes) -> None:
    with pytest.raises(ErrorReply, match=r"^Access denied$") as refused:
        read(refusal(1045, "Access denied", after))
    assert refused.value.errno == 1045


def test_noise_is_malformed_or_incomplete_and_nothing_else() -> None:
    whole = reply(VARIABLES, None, EMPTY)
    known = read(whole)
    for seed in range(3000):
        noise = random.Random(seed)
        data = bytearray(whole)
        for _ in range(noise.randrange(1, 4)):
            data[noise.randrange(len(data))] = noise.randrange(256)
        try:
            ReplyReader(known if seed % 2 else ()).feed(bytes(data))
        except (MalformedError, ErrorReply):
            continue


def test_a_query() -> None:
    assert query_packet("SELECT 'ä'") == b"\x0c\x00\x00\x00\x03SELECT '\xc3\xa4'"
